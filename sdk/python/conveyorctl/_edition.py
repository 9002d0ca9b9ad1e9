"""What the edition of a pipeline changes in this package. The command applies all its other defaults."""

from dataclasses import dataclass

from ._process import Json


@dataclass(frozen=True)
class Edition:
    """The defaults are those of edition 1."""

    reruns_on_apply: bool = False
    """`Cluster.apply` makes an unchanged job that has finished read what is new."""
    keeps_frame_meaning: bool = False
    """A named index of a frame becomes a column, and steps that would lose the order of a category are refused."""
    has_function_defaults: bool = False
    """A step with a function of this process gets a default for `per`, and the function's name."""
    always_applies_dlt_hints: bool = False
    """The hints of a dlt resource also apply if its schema is declared."""


def edition_of(spec: Json) -> Edition:
    if spec.get("edition", 1) < 2:
        return Edition()
    return Edition(reruns_on_apply=True, keeps_frame_meaning=True, has_function_defaults=True, always_applies_dlt_hints=True)
