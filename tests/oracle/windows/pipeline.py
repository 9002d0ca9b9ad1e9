"""A pipeline under construction: its manifest, and a DuckDB table with the expected rows of each step."""

import json
from dataclasses import dataclass, field, replace
from random import Random

import duckdb
from events import COLUMNS, Row, Timeline, draw_splits, duration
from scripts import TIMESTAMP, manifest

SQL_TYPES = {TIMESTAMP: "BIGINT", "Float64": "DOUBLE", "Utf8View": "VARCHAR", "Decimal128(10, 2)": "DECIMAL(10, 2)"}
NONE = "NULL::BIGINT"

database = duckdb.connect(config={"threads": 1})
database.execute("SET TimeZone = 'UTC'")


def query(sql: str) -> list[tuple]:
    return database.execute(sql).fetchall()


@dataclass
class Relation:
    """The output of a source or step. Its table also has the columns `event_time`, `mark` and `source_row`."""

    name: str
    columns: list[str]
    # The column with the event time.
    time: str | None
    # Rows still have the identity of a source row, so the oracle can break ties by it.
    has_identity: bool = False
    # With `emit: updates`, the columns by which a row replaces an earlier one.
    update_key: list[str] | None = None


@dataclass
class Pipeline:
    random: Random
    timeline: Timeline
    streaming: bool
    # The sources' `eventTime.late`; None for a job without `eventTime`.
    late: str | None
    # In ticks.
    lateness: int
    disorder: int
    wide: bool
    on_late: str
    many: bool = False
    rows: dict[str, list[list[Row]]] = field(default_factory=dict)
    sources: list[Row] = field(default_factory=list)
    steps: list[Row] = field(default_factory=list)
    outputs: list[Relation] = field(default_factory=list)
    # Step, code, and the id of the source row if the letter is one.
    letters: list[tuple] = field(default_factory=list)
    features: set[str] = field(default_factory=set)

    @staticmethod
    def draw(random: Random, streaming: bool | None = None, zoned: bool | None = None) -> Pipeline:
        timeline = Timeline.draw(random, random.random() < 0.12 if zoned is None else zoned)
        streaming = random.random() < 0.65 if streaming is None else streaming
        late = random.choice(["keep"] * (8 if streaming else 2) + ["dlq", "drop"])
        lateness, disorder = random.choice([0, 0, 1, 3, timeline.ticks]), random.choice([0, 4, timeline.ticks, timeline.ticks])
        return Pipeline(random, timeline, streaming, late, lateness, disorder, random.random() < 0.2, random.choice(["dlq", "dlq", "dlq", "drop"]))

    @property
    def by_watermark(self) -> bool:
        return self.streaming or self.late in ("dlq", "drop")

    def chance(self, share: float) -> bool:
        return self.random.random() < share

    def some(self, choices: list, least: int, most: int) -> list:
        return self.random.sample(choices, min(len(choices), self.random.randint(least, most)))

    def ticks(self, *choices: int) -> int:
        return self.random.choice(choices) * self.timeline.tick

    def source(self, name: str, splits: list[list[Row]] | None = None) -> Relation:
        splits = self.rows[name] = splits or draw_splits(self.random, name, self.timeline, self.disorder, self.wide, self.many)
        source: Row = {"name": name, "generator": {"rows": 0}}
        lateness = self.lateness * self.timeline.tick
        if self.late:
            source["eventTime"] = {"column": "t", "allowedLateness": duration(lateness), "late": self.late}
        self.sources.append(source)
        types = json.dumps([{column: SQL_TYPES.get(kind, kind) for column, kind in COLUMNS.items()}])
        mark = f"max(t) OVER (PARTITION BY id // 100000 ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) - {lateness}"
        database.execute(
            f"""CREATE OR REPLACE TABLE {name} AS SELECT *, t AS event_time, {mark if self.by_watermark else NONE} AS mark, id AS source_row
                FROM (SELECT unnest(from_json(?, '{types}'), recursive := true))""", [json.dumps(sum(splits, []))])
        if self.late == "dlq":
            self.reject(name, "late", f"{name} WHERE t < mark")
        if self.late in ("dlq", "drop"):
            query(f"DELETE FROM {name} WHERE t < mark")
        return Relation(name, list(COLUMNS), "t", has_identity=True)

    def next_name(self) -> str:
        return f"step{len(self.steps)}"

    def add(self, inputs: Relation | list[Relation], step: Row, sql: str) -> str:
        name = self.next_name()
        self.steps.append({"name": name, "from": [one.name for one in inputs] if isinstance(inputs, list) else inputs.name} | step)
        query(f"CREATE OR REPLACE TABLE {name} AS {sql}")
        return name

    def filter(self, *inputs: Relation) -> Relation:
        """Rows that are filtered out have still moved the marks."""
        union = " UNION ALL ".join(f"FROM {one.name}" for one in inputs)
        return replace(inputs[0], name=self.add(list(inputs), {"filter": "v <> 2"}, f"FROM ({union}) WHERE v <> 2"))

    def reject(self, step: str, code: str, rows: str, identity: str = "source_row") -> None:
        self.letters += [(step, code, row) for (row,) in query(f"SELECT {identity} FROM {rows}")]

    def on_time(self, rows: str, is_late: str, settings: Row, is_outer: bool = False) -> str:
        """Rejects the rows that are late or, except in an outer join, have no time. Returns the others."""
        self.reject(self.next_name(), "event-time-null", f"{rows} WHERE event_time IS NULL AND NOT {is_outer}")
        if self.on_late == "drop":
            settings["onLate"] = "drop"
        else:
            self.reject(self.next_name(), "late", f"{rows} WHERE {is_late}")
        return f"(FROM {rows} WHERE (event_time IS NOT NULL OR {is_outer}) AND ({is_late}) IS NOT TRUE)"

    def manifest(self) -> str:
        sinks = [{"name": f"out-{one.name}", "from": one.name, "blackhole": {}} for one in self.outputs]
        mode = "streaming" if self.streaming else "job"
        return manifest(mode=mode, sources=self.sources, steps=self.steps, sinks=sinks)
