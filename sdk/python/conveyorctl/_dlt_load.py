"""Lets dlt extract and normalize a resource, and reads the table that it would load."""

import importlib
import inspect
import json
import tempfile
from collections import Counter
from dataclasses import dataclass
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from ._errors import InvalidError
from ._process import Json

LOAD, DELETED = "_dlt_load", "_dlt_deleted"
"""The number of a row's extraction, and whether the row only removes the earlier ones of its key."""
ROOT = "_dlt_root__"
"""In a child table, this precedes the name of each column of the record's primary key."""
NUMBER = "_dlt_row"
"""In a child table that is merged into a database, the number of a row among those of its record."""
_RANDOM = ("_dlt_id", "_dlt_load_id", "_dlt_parent_id", "_dlt_root_id")


def dlt_module(name: str = "") -> Any:
    try:
        return importlib.import_module(f"dlt.{name}".rstrip("."))
    except ImportError as error:
        raise InvalidError(f"dlt cannot be imported: {error}", "no-dlt", "install this package with the extra `[dlt]`") from error


def _made(given: Any) -> Any:
    extract = dlt_module("extract")
    if isinstance(given, extract.DltResource) and given.args_bound:
        return given._clone(with_parent=True)
    return given if isinstance(given, extract.DltSource) else given()


def root_tables(given: Any) -> list[str]:
    """The table of each selected resource."""
    made = _made(given)
    if not isinstance(made, dlt_module("extract").DltSource):
        return [Hints.of(given, None, []).root]
    return [made.schema.naming.normalize_table_identifier(str(one.table_name)) for one in made.selected_resources.values()]


def create(given: Any, table: str | None) -> tuple[Any, Any]:
    """What to extract, which is a new source or resource, and the resource of the table."""
    extract, made = dlt_module("extract"), _made(given)
    resource = made
    if isinstance(made, extract.DltSource):
        names = {made.schema.naming.normalize_table_identifier(str(one.table_name)): name for name, one in made.selected_resources.items()}
        found = [name for own, name in names.items() if table in (None, own) or str(table).startswith(f"{own}__")]
        if len(found) != 1:
            raise InvalidError(f"the dlt source has the tables {', '.join(names)}", "argument", 'put `{_table}` into the sink\'s table or path to load all, or choose one with `from_dlt(..., table="NAME")`')
        made = made.with_resources(*found)
        resource = made.resources[found[0]]
    if not isinstance(resource, extract.DltResource):
        raise InvalidError(f"`from_dlt` got a {type(made).__name__}", "argument", "give a dlt resource or source, or a function that returns one")
    if inspect.isgenerator(resource._pipe.gen) and inspect.getgeneratorstate(resource._pipe.gen) != inspect.GEN_CREATED:
        raise InvalidError("the resource's generator has been read before", "argument", "give a function that creates a new resource in each call")
    return made, resource


@dataclass(frozen=True)
class Hints:
    """What a resource says about its table."""

    disposition: str
    root: str
    table: str
    key: list[str]
    order: list[tuple[str, str]]
    """Among the records of a key in one extraction, the last in this order counts."""
    deleted: str | None

    @classmethod
    def of(cls, given: Any, table: str | None, declared: list[str]) -> Hints:
        made, resource = create(given, table)
        naming = (dlt_module().Schema("conveyor") if made is resource else made.schema).naming
        if callable(resource.table_name):
            raise InvalidError(f"`{resource.name}` chooses a table for each record", "dlt-hint", "give it one `table_name`, and route the rows with a `split` step")
        hints = resource.compute_table_schema()
        columns = {name if name in declared else naming.normalize_path(name): column for name, column in hints["columns"].items()}
        key, deleted, ranges = ([name for name, column in columns.items() if column.get(hint)] for hint in ("primary_key", "hard_delete", "merge_key"))
        disposition, root = hints["write_disposition"], naming.normalize_table_identifier(hints["name"])
        if disposition == "merge" and (ranges not in ([], key) or hints.get("x-merge-strategy", "upsert") not in ("delete-insert", "upsert")):
            raise InvalidError(f"`{resource.name}` merges by something other than its primary key", "dlt-hint", "merge by `primary_key`, or append")
        order = [(name, "descending" if column["dedup_sort"] == "asc" else "ascending") for name, column in columns.items() if column.get("dedup_sort")]
        return cls("append" if disposition == "merge" and not key else disposition, root, table or root, key, order, next(iter(deleted), None))

    @property
    def row_key(self) -> list[str]:
        return self.key if self.table == self.root else [ROOT + name for name in self.key]

    def newest(self, records: pa.Table) -> pa.Table:
        """One record of each key, with the column `DELETED`."""
        if missing := [name for name in (*self.key, *dict(self.order)) if name not in records.schema.names]:
            raise InvalidError(f"`{self.root}` merges by `{missing[0]}`, which is not among its columns", "dlt-hint", "add it to `schema`")
        records = records.sort_by(self.order) if self.order else records
        numbered = records.select(self.key).append_column(LOAD, pa.array(range(len(records)), pa.int64()))
        records = records.take(numbered.group_by(self.key).aggregate([(LOAD, "max")])[f"{LOAD}_max"].sort())
        flag = records[self.deleted] if self.deleted in records.schema.names else pa.nulls(len(records))
        return records.append_column(DELETED, flag.fill_null(False) if flag.type == pa.bool_() else flag.is_valid())


def normalized(made: Any, state: Json, schema: str | None) -> tuple[dict[str, pa.Table], str]:
    """Advances `state`. Returns each table that has ever had rows, and dlt's schema, which decides the types of later records."""
    import pyarrow.parquet as pq

    dlt = dlt_module()
    with tempfile.TemporaryDirectory(prefix="conveyor-dlt-") as folder:
        # Nothing is loaded. The destination only says which types there are.
        pipeline = dlt.pipeline("conveyor", pipelines_dir=folder, destination=dlt.destinations.filesystem(folder))
        try:
            with pipeline.managed_state() as own:
                own["sources"] = state.get("sources", {})
                if schema:
                    pipeline._inject_schema(dlt.Schema.from_dict(json.loads(schema)))
                    pipeline._props_to_state(own)
            pipeline.extract(made, loader_file_format="parquet")
            jobs = [job for package in pipeline.normalize().load_packages for job in package.jobs["new_jobs"]]
            state["sources"] = pipeline.state.get("sources", {})
            tables = empty_tables(schema := str(pipeline.default_schema.to_pretty_json()))
            for job in sorted(jobs, key=lambda job: job.created_at):
                if (name := job.job_file_info.table_name) in tables:
                    tables[name] = pa.concat_tables([tables[name], fitted(pq.read_table(job.file_path), tables[name].schema)])
            return tables, schema
        finally:
            pipeline.deactivate()


def empty_tables(schema: str) -> dict[str, pa.Table]:
    known, types = dlt_module().Schema.from_dict(json.loads(schema)), dlt_module().destinations.filesystem().capabilities()
    fields = {name: dlt_module("common.libs.pyarrow").columns_to_arrow(known.get_table_columns(name), types, "UTC") for name in known.data_table_names()}
    return {name: pa.schema([(field.name, field.type) for field in own]).empty_table() for name, own in fields.items()}


def fitted(rows: pa.Table, schema: pa.Schema) -> pa.Table:
    """A column that the rows lack is null. A nested value for a text column becomes JSON, which is dlt's type for it."""

    def column(field: pa.Field) -> Any:
        if field.name not in rows.schema.names:
            return pa.nulls(len(rows), field.type)
        if pa.types.is_nested(rows[field.name].type) and field.type == pa.string():
            return pa.array([None if one is None else dlt_module("common.json").json.dumps(one) for one in rows[field.name].to_pylist()], field.type)
        return rows[field.name].cast(field.type)

    return pa.table([column(field) for field in schema], schema=schema)


def rows_of(tables: dict[str, pa.Table], hints: Hints) -> pa.Table:
    """The chosen table without dlt's random ids. The rows of a child table get the primary key of their record instead."""
    if hints.table not in tables:
        advice = f"choose one of {', '.join(tables)} with `table=`" if tables else "run it when it has records, or give `from_dlt` a `schema`"
        raise InvalidError(f"dlt has found no rows for `{hints.table}`, so its columns are unknown", "dlt-no-rows", advice)
    rows = records = hints.newest(tables[hints.root]) if hints.disposition == "merge" else tables[hints.root]
    if hints.table != hints.root:
        rows = tables[hints.table]
        ids = rows["_dlt_parent_id"]
        for name in sorted((name for name in tables if name != hints.root and hints.table.startswith(f"{name}__")), reverse=True):
            ids = pc.coalesce(tables[name]["_dlt_parent_id"].take(pc.index_in(ids, tables[name]["_dlt_id"])), ids)
        places = pc.index_in(ids, records["_dlt_id"])
        own = pa.table({ROOT + name: records[name] for name in hints.key} | ({DELETED: records[DELETED]} if hints.disposition == "merge" else {}))
        for name in own.schema.names:
            rows = rows.append_column(name, own[name].take(places))
        rows = rows.filter(places.is_valid())
        if hints.disposition == "merge":
            # A record that has lost all its children must remove them too.
            rows = pa.concat_tables([rows, fitted(own.drop_columns(DELETED).append_column(DELETED, pa.repeat(True, len(own))), rows.schema)])
    return rows.drop_columns([name for name in _RANDOM if name in rows.schema.names])


def with_numbers(rows: pa.Table, key: list[str]) -> pa.Table:
    """Adds `NUMBER`. It counts from 0 for each key, and is -1 in a row that only removes earlier ones."""
    counts: Counter[object] = Counter()
    numbers = []
    for is_marker, *values in zip(*(rows[name].to_pylist() for name in (DELETED, *key))):
        numbers.append(-1 if is_marker else counts[tuple(values)])
        counts[tuple(values)] += not is_marker
    return rows.append_column(NUMBER, pa.array(numbers, pa.int64()))
