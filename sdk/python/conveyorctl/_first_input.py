"""The `from` of a first step that more sources follow. The planner takes a `from` as written, so joined sources are left out here."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from ._process import Json

# Stands for the input of the first step. No source has this name.
_UNION = ""


def as_mapping(step: str | Mapping[str, Any]) -> Mapping[str, Any]:
    return {"use": step} if isinstance(step, str) else step


def with_first_input(steps: Sequence[str | Json], sources: Sequence[str]) -> list[str | Json]:
    """Makes the first step read the `sources` that no join or query combines with its rows."""
    first = {key: value for key, value in as_mapping(steps[0]).items() if key != "from"}
    origins = {name: {name} for name in sources}
    previous = {_UNION}
    joined: set[str] = set()
    for step in [first, *map(as_mapping, steps[1:])]:
        if "from" in step:
            names = [step["from"]] if isinstance(step["from"], str) else step["from"]
            previous = {origin for name in names for origin in origins.get(name, ())}
        sides = _sides(step, previous, origins)
        previous = {origin for side in sides for origin in side}
        if _UNION in previous:
            joined.update(*(side for side in sides if _UNION not in side))
        for name in [step.get("name") or step.get("use"), *step.get("split", ())]:
            if isinstance(name, str):
                origins.setdefault(name, previous)
    rest = [name for name in sources if name not in joined]
    return [{"from": rest or list(sources), **first}, *steps[1:]]


def _sides(step: Mapping[str, Any], main: set[str], origins: Mapping[str, set[str]]) -> list[set[str]]:
    """The origins of each input that a step keeps apart."""
    if isinstance(step.get("join"), Mapping):
        return [main, origins.get(str(step["join"].get("with")), set())]
    if isinstance(step.get("sql"), str):
        text = re.sub(r"'[^']*'|--[^\n]*|/\*.*?\*/", " ", step["sql"].lower(), flags=re.DOTALL).replace('"', "")
        lists = re.findall(r"\b(?:from|join)\s+(?=((?:\w+(?:\s+as)?(?:\s+\w+)?\s*,\s*)*\w+))", text)
        tables = {table.split()[0] for found in lists for table in found.split(",")}
        tables -= set(re.findall(r"(\w+)\s+as\s*\(", text))
        return [side for name, side in {**origins, "input": main}.items() if name.replace("-", "_") in tables] or [main]
    return [main]
