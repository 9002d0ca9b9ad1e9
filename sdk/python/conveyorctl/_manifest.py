"""A manifest that is built in Python, and how manifests reach the command."""

import copy
import itertools
import os
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Self

import pyarrow as pa

from . import _yaml
from ._errors import InvalidError
from ._functions import Servers, locate
from ._process import Json, PathLike

_STEP_KEYS = ("name", "from", "parallelism", "capacity", "changes")
# The keys of a source or sink other than its connector.
_PART_KEYS = {"name", "from", "parallelism", "retry", "schema", "schemaRef", "eventTime", "when", "otherwise"}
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


def document(kind: str, metadata: Json, spec: Json) -> Json:
    return {"apiVersion": "etl.router/v1", "kind": kind, "metadata": metadata, "spec": spec}


class Manifest:
    """A Pipeline document, and the documents that it refers to."""

    def __init__(self, metadata: Json, spec: Json) -> None:
        self._metadata, self._spec = metadata, spec
        self._others: Sequence[Json] = ()

    def _add(self, section: str, item: object) -> Self:
        for sink in self._spec.get("sinks", ()) if section != "sinks" else ():
            if "from" not in sink:
                message = f"the sink `{sink.get('name')}` would get the rows of a {section[:-1]} that follows it"
                raise InvalidError(message, "argument", "add the sink last, or name its input with `from_`")
        other = copy.copy(self)
        other._spec = {**self._spec, section: [*self._spec.get(section, ()), _copied(item)]}
        if section == "sources" and "sources" in self._spec and "steps" in self._spec:
            # In a manifest the first step reads all sources, but in a chain only those before it.
            first, *rest = self._spec["steps"]
            earlier = [source["name"] for source in self._spec["sources"]]
            other._spec["steps"] = [{"from": earlier, **({"use": first} if isinstance(first, str) else first)}, *rest]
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

    def _render(self, servers: Servers | None, base: Path | None, replaced: Collection[str] = ()) -> str:
        numbers = itertools.count()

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

        spec = {key: [part(one) for one in value] if key in ("sources", "sinks") else value for key, value in self._spec.items()}
        return _yaml.documents(resolve([document("Pipeline", self._metadata, spec), *self._others]))


Manifests = Manifest | PathLike | Sequence[Manifest | PathLike]
"""Pipelines that were built in Python, manifest files, or folders of them."""


def prepare(manifests: Manifests, folder: Path, stack: ExitStack | None, replaced: Collection[str] = ()) -> tuple[list[str], dict[str, str]]:
    """The flags and environment variables for manifests. Without `stack` they are for a cluster, which cannot call this process."""
    servers, words, variables = Servers(stack) if stack else None, [], {}
    for number, one in enumerate(manifests if isinstance(manifests, (list, tuple)) else [manifests]):
        if isinstance(one, Manifest):
            text = one._render(servers, Path.cwd() if stack else None, replaced)
            one = folder / f"pipeline-{number + 1}.yaml"
            one.write_text(text, "utf-8")
            # Its functions import what they would here.
            variables = {"PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path)), **(servers.variables if servers else {})}
        elif not isinstance(one, (str, os.PathLike)):
            raise InvalidError(f"a {type(one).__name__} is not a manifest", "argument", "give a path or a `Pipeline`")
        words.append(f"--file={os.fspath(one)}")
    return words, variables
