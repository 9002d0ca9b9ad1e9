"""Makes a pipeline do what the write dispositions of its dlt sources say."""

from collections.abc import Collection
from pathlib import Path

from ._dlt import Resource
from ._dlt_load import DELETED, LOAD, Hints, create
from ._edition import edition_of
from ._errors import InvalidError
from ._process import LOG, Json

_TABLES = ("postgres", "clickhouse", "iceberg")
# These would count each version of a record.
_STATEFUL = {"aggregate", "top", "join", "sort", "over", "sql"}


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
        if resource.columns is not None and not edition_of(spec).always_applies_dlt_hints:
            if any("file" in sink for sink in sinks) and create(resource.given, resource.table)[1].write_disposition == "merge":
                LOG.warning("%s: `merge` applies only with `edition=2`, so each update of a record is appended as a new row", source["name"])
            continue
        if folder is None:
            raise InvalidError(f"the hints of `{source['name']}` apply only in this process", "function-not-importable", "give `from_dlt` a `schema`, and name it in YAML")
        hints = Hints.of(resource.given, resource.table, resource.columns.names if resource.columns else [])
        dispositions.add(hints.disposition)
        source["python"] = {"maxAnswerBytes": "1GiB", **settings, "function": resource.with_hints(hints, folder / f"{source['name']}.json")}
        if hints.disposition == "merge":
            _insert_after(spec, source, _merge(spec, sinks, hints))
    if "replace" in dispositions and spec.setdefault("mode", "job") != "job":
        raise InvalidError("a stream cannot replace its output, as the dlt resource asks", "dlt-hint", 'use `mode="job"`')
    if dispositions and spec.get("mode") == "job" and "laterRuns" not in spec and (not replaced or "replace" in dispositions):
        if "replace" in dispositions and len(dispositions) > 1:
            raise InvalidError("one dlt source replaces its rows, and another adds to them", "dlt-hint", "give each its own pipeline")
        # An API may have forgotten the records of earlier runs.
        spec["laterRuns"] = "rebuild" if "replace" in dispositions else "incremental"


def _reads_only(sink: Json, names: set[str]) -> bool:
    return "from" in sink and set([sink["from"]] if isinstance(sink["from"], str) else sink["from"]) <= names


def _merge(spec: Json, sinks: list[Json], hints: Hints) -> list[Json]:
    """Sets up the sinks, and returns the steps that follow the source."""
    tables, files = [sink[name] for sink in sinks for name in _TABLES if name in sink], [sink["file"] for sink in sinks if "file" in sink]
    is_stateful = any(isinstance(step, dict) and (_STATEFUL & step.keys() or _needs_groups(step.get("python"))) for step in spec.get("steps", ()))
    is_child, last = hints.table != hints.root, {"drop": [LOAD, DELETED]}
    if sinks and not (files or is_stateful or is_child):
        for table in tables:
            if table.setdefault("mode", "changes" if hints.deleted else "upsert") != "append":
                table.setdefault("key", hints.key)
        return [{"compute": {"_change": f"CASE WHEN {DELETED} THEN 'delete' ELSE 'update' END"}}, last] if hints.deleted else [last]
    if spec.get("mode") != "job":
        raise InvalidError(f"a stream can `merge` the rows of `{hints.table}` only straight into a table", "dlt-hint", 'use `mode="job"`')
    if tables and spec.get("laterRuns") != "rebuild":
        why = f"`merge` can remove rows from this result of `{hints.table}`, which would stay in a table"
        raise InvalidError(why, "dlt-hint", 'write it to files, or extract all records in each run with `laterRuns="rebuild"`')
    for file in files if spec.get("laterRuns") != "rebuild" else ():
        file.setdefault("existing", "replace")
    return [{"top": {"key": hints.row_key, "orderBy": f"{LOAD} DESC", "limit": 1, "ties": True}}, {"filter": f"NOT {DELETED}"}, last]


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
