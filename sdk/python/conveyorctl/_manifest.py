"""A manifest that is built in Python, and how manifests reach the command."""

import copy
import itertools
import os
import re
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, Self

import pyarrow as pa

from . import _passwords, _yaml
from ._dlt_plan import apply_hints
from ._dlt_tables import by_table
from ._errors import InvalidError
from ._first_input import as_mapping, with_first_input
from ._functions import Servers, locate
from ._process import Json, PathLike

_STEP_KEYS = ("name", "from", "parallelism", "capacity", "changes")
# The keys of a source or sink other than its connector.
_PART_KEYS = {"name", "from", "parallelism", "retry", "schema", "schemaRef", "eventTime", "when", "otherwise", "capacity"}
_TYPE_NAMES = {"float": "float32", "double": "float64", "date32[day]": "date", "time64[us]": "time", "time64[ns]": "time(ns)"}


def _copied(value: Any) -> Any:
    """Later changes to the caller's lists and dicts must not change a pipeline."""
    if isinstance(value, pa.Schema):
        return {field.name: _type_name(field.type) for field in value}
    if isinstance(value, Mapping):
        return {key: _copied(item) for key, item in value.items()}
    return [_copied(item) for item in value] if isinstance(value, (list, tuple)) else value


def _type_name(kind: pa.DataType) -> str:
    if pa.types.is_timestamp(kind):
        return ("timestamp" if kind.tz else "timestamp_local") + ("(ns)" if kind.unit == "ns" else "")
    if pa.types.is_decimal(kind):
        return f"decimal({kind.precision}, {kind.scale})"
    if pa.types.is_struct(kind):
        return f"struct<{', '.join(f'{field.name}: {_type_name(field.type)}' for field in kind)}>"
    if pa.types.is_map(kind):
        return f"map<{_type_name(kind.key_type)}, {_type_name(kind.item_type)}>"
    if pa.types.is_list(kind) or pa.types.is_large_list(kind):
        return f"list<{_type_name(kind.value_type)}>"
    return _TYPE_NAMES.get(str(kind)) or str(kind).removeprefix("large_").removesuffix("_view")


def keys_of(keywords: Mapping[str, Any]) -> Json:
    """`from_`, `with_` and `as_` stand for the keys that Python reserves."""
    return {key.removesuffix("_"): _copied(value) for key, value in keywords.items()}


def object_name(name: str) -> str:
    """A pipeline or lookup is also a resource of Kubernetes, whose names have hyphens instead."""
    return name.replace("_", "-")


def document(kind: str, metadata: Json, spec: Json) -> Json:
    return {"apiVersion": "etl.router/v1", "kind": kind, "metadata": metadata, "spec": spec}


class Manifest:
    """A Pipeline document, and the documents that it refers to."""

    def __init__(self, metadata: Json, spec: Json) -> None:
        self._metadata, self._spec = metadata, spec
        self._others: Sequence[Json] = ()
        self._first_sources: Sequence[str] = ()

    def _add(self, section: str, item: object) -> Self:
        for sink in self._spec.get("sinks", ()) if section != "sinks" else ():
            if "from" not in sink:
                message = f"the sink `{sink.get('name')}` would get the rows of a {section[:-1]} that follows it"
                raise InvalidError(message, "argument", "add the sink last, or name its input with `from_`")
        other = copy.copy(self)
        other._spec = {**self._spec, section: [*self._spec.get(section, ()), _copied(item)]}
        if section == "sources" and "steps" in self._spec and "from" not in as_mapping(self._spec["steps"][0]):
            # In a manifest the first step reads all sources, but in a chain only those before it.
            other._first_sources = [source["name"] for source in self._spec.get("sources", ())]
        if other._first_sources:
            other._spec["steps"] = with_first_input(other._spec["steps"], other._first_sources)
        return other

    def _value_step(self, keyword: str, value: object, keywords: Mapping[str, Any]) -> Self:
        return self._add("steps", {**keys_of(keywords), keyword: value})

    def _list_step(self, keyword: str, items: Sequence[object], keywords: Mapping[str, Any]) -> Self:
        return self._value_step(keyword, items[0] if len(items) == 1 and not isinstance(items[0], str) else items, keywords)

    def _mapping_step(self, keyword: str, mapping: object, keywords: Json) -> Self:
        """Without a mapping the keywords are its entries, so that a column may be called `name`."""
        if mapping is None:
            mapping, keywords = keywords, {"from": keywords.pop("from_")} if "from_" in keywords else {}
        return self._value_step(keyword, mapping, keywords)

    def _settings_step(self, keyword: str, given: Any, keywords: Mapping[str, Any], beside: Sequence[str] = ()) -> Self:
        keys = keys_of(keywords)
        outer = {key: keys.pop(key) for key in (*_STEP_KEYS, *beside) if key in keys}
        if not (given is None or callable(given) or isinstance(given, Mapping)):
            raise InvalidError(f"`{keyword}` takes settings, not {given!r}", "argument", "give them as keyword arguments")
        return self._value_step(keyword, {**({"function": given} if callable(given) else given or {}), **keys}, outer)

    def to_yaml(self) -> str:
        """The manifest, for `conveyorctl` in the current directory."""
        return self._render(None, Path.cwd())

    def _render(self, servers: Servers | None, base: Path | None, replaced: Collection[str] = (), is_alone: bool = True) -> str:
        numbers = itertools.count()
        kept = "-".join([self._metadata.get("namespace", "default"), self._metadata["name"]])
        folder = servers.data / "dlt" / os.path.basename(kept) if servers else None
        specs = by_table(_copied(self._spec), folder)
        for spec in specs.values():
            apply_hints(spec, folder, replaced)
            _prepare_steps(spec)
            if servers:
                servers.has_functions |= any("python" in step or "use" in step or isinstance(step, str) for step in spec.get("steps", ()))

        def connector(function: Callable[..., Any], settings: Json) -> Json:
            if found := locate(function):
                file, name = found
                return {"python": {"file": file.relative_to(base) if base and file.is_relative_to(base) else file, **settings, "function": name}}
            if not servers:
                message = f"`{getattr(function, '__name__', function)}` exists only in this process, so a manifest cannot name it"
                raise InvalidError(message, "function-not-importable", "move it to the top level of a file, and import it from there")
            return {"grpc": servers.serve(function, f"{self._metadata['name']} {next(numbers)}") | settings}

        def resolve(value: Any) -> Any:
            if not isinstance(value, dict):
                return [resolve(item) for item in value] if isinstance(value, list) else value
            resolved = {key: resolve(item) for key, item in value.items()}
            if servers and isinstance(resolved.get("postgres"), dict):
                resolved["postgres"] = _passwords.as_secret(resolved["postgres"], servers.passwords)
            python = {"function": resolved["python"]} if callable(resolved.get("python")) else resolved.get("python")
            if isinstance(python, dict) and callable(python.get("function")):
                del resolved["python"]
                resolved |= connector(python.pop("function"), python)
            return resolved

        defined = {other["metadata"]["name"] for other in self._others}

        def part(keys: Json) -> Json | str:
            if keys.keys() <= _PART_KEYS and keys.get("name") in set(replaced) - defined:
                # The command replaces this connector with the frame.
                return {**keys, "file": {"path": "frame"}}
            return str(keys["name"]) if keys.keys() == {"name"} else keys

        def pipeline(suffix: str, spec: Json) -> Json:
            parts = {key: [part(one) for one in spec[key]] for key in ("sources", "sinks") if key in spec}
            return document("Pipeline", {**self._metadata, "name": self._metadata["name"] + suffix}, spec | parts)

        # A frame needs no Lookup of its own. With other manifests, one of those may define it.
        given = {own for name, own in self._lookups().items() if name in replaced and is_alone}
        others = [other for other in self._others if other["kind"] != "Lookup" or other["spec"] or other["metadata"]["name"] not in given]
        given -= {other["metadata"]["name"] for other in others if other["kind"] == "Lookup"}
        others += [document("Lookup", {**self._metadata, "name": name}, {"file": {"path": "frame"}}) for name in sorted(given)]
        return _yaml.documents(resolve([*itertools.starmap(pipeline, specs.items()), *others]))

    def _lookups(self) -> dict[str, str]:
        """The name of each Lookup that a step uses, as it is written and as its object has it."""
        names = [step["lookup"].get("table") for step in self._spec.get("steps", ()) if isinstance(step, dict) and isinstance(step.get("lookup"), dict)]
        return {name: object_name(name) for name in names if isinstance(name, str)}


def _prepare_steps(spec: Json) -> None:
    """To the command, a function of this process is any service. So the defaults of Python steps are set here."""
    steps = [step for step in spec.get("steps", ()) if isinstance(step, dict)]
    taken = {part.get("name") for part in (*steps, *spec.get("sources", ()), *spec.get("sinks", ()))}
    for step in steps:
        if isinstance(lookup := step.get("lookup"), dict) and isinstance(lookup.get("table"), str):
            lookup["table"] = object_name(lookup["table"])
        if callable(step.get("python")):
            step["python"] = {"function": step["python"]}
        if not isinstance(python := step.get("python"), dict):
            continue
        if isinstance(python.get("groupBy"), str):
            python["groupBy"] = [python["groupBy"]]
        if callable(function := python.get("function")) and not locate(function):
            python.setdefault("per", "group" if "groupBy" in python else "auto")
            own = re.sub(r"[^a-z0-9_]", "", getattr(function, "__name__", type(function).__name__).lower())[:50].strip("_") or "function"
            taken.add(step.setdefault("name", next(name for name in (own, *(f"{own}-{n + 2}" for n in range(len(taken)))) if name not in taken)))


Manifests = Manifest | PathLike | Sequence[Manifest | PathLike]
"""Pipelines that were built in Python, manifest files, or folders of them."""


def listed(manifests: Manifests) -> Sequence[object]:
    return manifests if isinstance(manifests, (list, tuple)) else [manifests]


def unconnected_sinks(manifests: Manifests) -> list[str]:
    """The sinks that only `outputs` can give a destination."""
    if not isinstance(manifests, Manifest):
        return []
    defined = {other["metadata"]["name"] for other in manifests._others}
    return [sink["name"] for sink in manifests._spec.get("sinks", ()) if sink.keys() <= _PART_KEYS and sink["name"] not in defined]


def prepare(manifests: Manifests, folder: Path, servers: Servers | None, replaced: Collection[str] = ()) -> tuple[list[str], dict[str, str]]:
    """The flags and environment variables for manifests. Without `servers` they are for a cluster, which cannot call this process."""
    words, variables = [], {}
    for number, one in enumerate(listed(manifests)):
        if isinstance(one, Manifest):
            text = one._render(servers, Path.cwd() if servers else None, replaced, len(listed(manifests)) == 1)
            one = folder / f"pipeline-{number + 1}.yaml"
            one.write_text(text, "utf-8")
            # Its functions import what they would here.
            variables = {"PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path)), **(servers.variables | servers.passwords if servers else {})}
        elif not isinstance(one, (str, os.PathLike)):
            raise InvalidError(f"a {type(one).__name__} is not a manifest", "argument", "give a path or a `Pipeline`")
        words.append(f"--file={os.fspath(one)}")
    return words, variables
