"""Checks and plans manifests."""

import html
import json
import os
import tempfile
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import TypedDict, Unpack

from ._errors import Diagnostic, InvalidError
from ._manifest import Manifests, prepare
from ._process import Json, PathLike, call, check_keywords, flags


class Selection(TypedDict, total=False):
    """The flags of the same names. `values` are those of parameters."""

    pipeline: str | None
    namespace: str | None
    values: Mapping[str, object] | None


class PlanOptions(Selection, total=False):
    parallelism: int | None
    data_dir: PathLike | None
    store: PathLike | None
    store_settings: Mapping[str, object] | None


@dataclass(frozen=True, repr=False)
class Plan:
    """What `conveyorctl plan` prints, as text and with `-o json`."""

    text: str
    document: Json

    def to_dict(self) -> Json:
        return self.document

    def __repr__(self) -> str:
        return self.text

    def _repr_html_(self) -> str:
        return f"<pre>{html.escape(self.text)}</pre>"


def data_dir(given: PathLike | None) -> str:
    """It is always passed, since some commands would otherwise ask the current cluster."""
    return os.path.abspath(given or os.environ.get("DATA_DIR") or ".conveyor")


def plan(manifests: Manifests, **options: Unpack[PlanOptions]) -> Plan:
    """Shows what a run of one pipeline would do."""
    check_keywords(options, PlanOptions.__optional_keys__)
    options["data_dir"] = data_dir(options.get("data_dir"))
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        files, variables = prepare(manifests, Path(folder), stack)
        words = ["plan", *files, *flags(**options)]
        documents = json.loads(call([*words, "--output=json"], variables)[0])
        if len(documents) != 1:
            raise InvalidError(f"the manifests contain {len(documents)} enabled pipelines", "argument", "choose one with `pipeline=NAME`")
        return Plan(call([*words, "--quiet"], variables)[0].decode(), documents[0])


def validate(manifests: Manifests, *, offline: bool = False, **options: Unpack[Selection]) -> list[Diagnostic]:
    """Returns the warnings, or raises `InvalidError` with all errors. With `offline` it contacts no source."""
    check_keywords(options, Selection.__optional_keys__)
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        files, variables = prepare(manifests, Path(folder), stack)
        return call(["validate", *files, *flags(offline=offline, **options)], variables)[1].diagnostics
