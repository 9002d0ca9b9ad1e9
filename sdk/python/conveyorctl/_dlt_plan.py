"""Makes a pipeline do what the write dispositions of its dlt sources say."""

import re
from collections.abc import Collection
from pathlib import Path

from ._dlt import Resource
from ._dlt_load import DELETED, LOAD, NUMBER, Hints
from ._errors import InvalidError
from ._process import LOG, Json

_TABLES = ("postgres", "clickhouse", "iceberg")
# These would count each version of a record.
_STATEFUL = {"aggregate", "top", "join", "sort", "over"}
# A query with one of these words is more than a projection.
_CLAUSES = re.compile(r"\b(WHERE|GROUP|JOIN|DISTINCT|OVER|ORDER|LIMIT|UNION|EXCEPT|INTERSECT|UNNEST|PIVOT)\b|\bSELECT\b.*\bSELECT\b", re.IGNORECASE | re.DOTALL)
# A delete passes these steps with nulls in all columns but its key.
_PASS_DELETES = {"compute", "cast", "rename", "drop", "select", "mask"}


def apply_hints(spec: Json, folder: Path | None, replaced: Collection[str]) -> None:
    """Changes `spec`. `folder` keeps the columns that dlt has found, and is None if another process will run the sources."""
    dispositions = set()
    for source in list(spec.get("sources", ())):
        settings = source.get("python")
        resource = getattr(settings.get("function"), "resource", None) if isinstance(settings, dict) else None
        if not isinstance(resource, Resource) or source["name"] in replaced:
            continue
        others = {other["name"] for other in spec["sources"]} - {source["name"]}
        sinks = [sink for sink in spec.get("sinks", ()) if sink["name"] not in replaced and not _reads_only(sink, others)]
        if folder is None:
            raise InvalidError(f"the hints of `{source['name']}` apply only in this process", "function-not-importable", "give `from_dlt` a `schema`, and name it in YAML")
        hints = Hints.of(resource.given, resource.table, resource.columns.names if resource.columns else [])
        dispositions.add(hints.disposition)
        follows_children = hints.disposition == "merge" and hints.table != hints.root and _writes_only_tables(spec, sinks)
        service = resource.with_hints(hints, folder / f"{source['name']}.json", follows_children)
        source["python"] = {"maxAnswerBytes": "1GiB", **settings, "function": service}
        if hints.disposition == "merge":
            _insert_after(spec, source, _follow_children(sinks, hints) if follows_children else _merge(spec, sinks, hints, getattr(service.schema, "names", [])))
            _allow_new_columns(sinks)
    if "replace" in dispositions and spec.setdefault("mode", "job") != "job":
        raise InvalidError("a stream cannot replace its output, as the dlt resource asks", "dlt-hint", 'use `mode="job"`')
    if dispositions and spec.get("mode") == "job" and "laterRuns" not in spec and (not replaced or "replace" in dispositions):
        if "replace" in dispositions and len(dispositions) > 1:
            raise InvalidError("one dlt source replaces its rows, and another adds to them", "dlt-hint", "give each its own pipeline")
        # An API may have forgotten the records of earlier runs.
        spec["laterRuns"] = "rebuild" if "replace" in dispositions else "incremental"


def _reads_only(sink: Json, names: set[str]) -> bool:
    return "from" in sink and set([sink["from"]] if isinstance(sink["from"], str) else sink["from"]) <= names


def _tables(sinks: list[Json]) -> list[Json]:
    return [sink[name] for sink in sinks for name in _TABLES if name in sink]


def _allow_new_columns(sinks: list[Json]) -> None:
    """Unlike a new column of a database, a new field of dlt has no value in the earlier records."""
    for table in (sink["postgres"] for sink in sinks if "postgres" in sink):
        if table.get("mode") == "changes":
            table.setdefault("addColumns", True)


def _writes_only_tables(spec: Json, sinks: list[Json]) -> bool:
    return len(_tables(sinks)) == len(sinks) > 0 and spec.get("laterRuns") != "rebuild"


def _follow_children(sinks: list[Json], hints: Hints) -> list[Json]:
    """Makes the sinks follow the newest rows of each record, so that the rows which it has lost are deleted."""
    key = [*hints.row_key, NUMBER]
    for table in _tables(sinks):
        table.setdefault("mode", "changes")
        table.setdefault("key", key)
    return [{"table": {"key": key}}, *_newest(hints)]


def _newest(hints: Hints) -> list[Json]:
    return [{"top": {"key": hints.row_key, "orderBy": f"{LOAD} DESC", "limit": 1, "ties": True}}, {"filter": f"NOT {DELETED}"}, {"drop": [LOAD, DELETED]}]


def _filters_as_deletes(spec: Json, hints: Hints, columns: list[str]) -> list[Json]:
    """Takes the first filters out of `spec`, and returns steps that delete the records which no longer pass them."""
    steps = spec.get("steps", [])
    kinds = [set(step) - {"name"} if isinstance(step, dict) else {"use"} for step in steps]
    filters = next((at for at, kind in enumerate(kinds) if kind != {"filter"}), len(kinds))
    can_delete = len(spec["sources"]) == 1 and all(kind <= _PASS_DELETES for kind in kinds[filters:]) and not any("from" in sink for sink in spec["sinks"])
    if not (filters and can_delete and not any("mode" in table for table in _tables(spec["sinks"]))):
        if any("filter" in kind for kind in kinds):
            LOG.warning("a record that no longer passes a filter stays in the table; it is deleted only if the filters are the first steps")
        return []
    passes = " AND ".join([f"NOT {DELETED}", *(f"({step['filter']}\n)" for step in steps[:filters])])
    spec["steps"] = [{**step, "select": [*step["select"], "_change"]} if isinstance(step.get("select"), list) else step for step in steps[filters:]]
    others = {name: """CASE WHEN _change = 'update' THEN "{}" END""".format(name.replace('"', '""')) for name in columns if name not in (*hints.key, LOAD, DELETED)}
    return [{"compute": {"_change": f"CASE WHEN {passes} THEN 'update' ELSE 'delete' END"}}, *([{"compute": others}] if others and spec["steps"] else [])]


def _merge(spec: Json, sinks: list[Json], hints: Hints, columns: list[str]) -> list[Json]:
    """Sets up the sinks, and returns the steps that follow the source."""
    tables, files = _tables(sinks), [sink["file"] for sink in sinks if "file" in sink]
    is_stateful = any(isinstance(step, dict) and (_STATEFUL & step.keys() or _CLAUSES.search(str(step.get("sql", ""))) or _needs_groups(step.get("python"))) for step in spec.get("steps", ()))
    is_child, last = hints.table != hints.root, {"drop": [LOAD, DELETED]}
    if sinks and not (files or is_stateful or is_child):
        deletes = _filters_as_deletes(spec, hints, columns) if len(tables) == len(sinks) and spec.get("laterRuns") != "rebuild" else []
        if hints.deleted and not deletes:
            deletes = [{"compute": {"_change": f"CASE WHEN {DELETED} THEN 'delete' ELSE 'update' END"}}]
        for table in tables:
            if table.setdefault("mode", "changes" if deletes else "upsert") != "append":
                table.setdefault("key", hints.key)
        return [*deletes, last]
    if spec.get("mode") != "job":
        raise InvalidError(f"a stream can `merge` the rows of `{hints.table}` only straight into a table", "dlt-hint", 'use `mode="job"`')
    if tables and spec.get("laterRuns") != "rebuild":
        why = f"`merge` can remove rows from this result of `{hints.table}`, which would stay in a table"
        raise InvalidError(why, "dlt-hint", 'write it to files, or extract all records in each run with `laterRuns="rebuild"`')
    for file in files if spec.get("laterRuns") != "rebuild" else ():
        file.setdefault("existing", "replace")
    return _newest(hints)


def _needs_groups(python: object) -> bool:
    return isinstance(python, dict) and (python.get("per") == "input" or "groupBy" in python)


def _insert_after(spec: Json, source: Json, steps: list[Json]) -> None:
    """The last of the steps takes the source's name, so that whatever read the source reads that."""
    own: list[Json] = [{"use": step} if isinstance(step, str) else step for step in spec.get("steps", ())]
    names = [one["name"] for one in spec["sources"]]
    for first in own[:1] or spec.get("sinks", ()):
        first.setdefault("from", names)
    # Messages about the records that a merge keeps have this name.
    steps[0]["name"] = f"{source['name']}-merge"
    steps[-1]["name"] = source["name"]
    steps[0]["from"] = source["name"] = f"{source['name']}-loads"
    spec["steps"] = steps + own
