"""The tables of seeded queries, as files of some format and size, in some time zone."""

from dataclasses import dataclass

from duckdb import DuckDBPyConnection
from queries import COLUMNS, Queries
from time_queries import TYPES, ZONES, TimeQueries

NUMBER_TABLES = "abc"
TIME_TABLES = "efg"
# These rows make a file larger than 10 MB, from which on a source reads it in ranges. The views leave them out.
PADDING = 30_000


@dataclass
class Tables:
    zone: str
    #: For each table, the query that reads its file.
    views: dict[str, str]

    def statements(self) -> str:
        return f"SET TimeZone = '{self.zone}';\n" + "".join(f"CREATE VIEW {name} AS {query};\n" for name, query in self.views.items())


def fill(db: DuckDBPyConnection, dice: Queries) -> None:
    for name, rows in zip(NUMBER_TABLES, [30, 12, dice.choice([0, 0, 1, 3])], strict=True):
        db.execute(f"CREATE TABLE {name} ({COLUMNS})")
        for _ in range(rows):
            db.executemany(f"INSERT INTO {name} VALUES (?, ?, ?, ?)", [dice.row()] * dice.choice([1, 1, 1, 2]))


def fill_times(db: DuckDBPyConnection, dice: Queries, kinds: dict[str, str]) -> None:
    times = TimeQueries(dice, [])
    for name, kind in kinds.items():
        db.execute(f"CREATE TABLE {name} (k bigint, t {kind})")
        # Half of the instants are written in UTC, so that some are in the first of two repeated hours.
        offsets = ["", "+00"] if kind == "TIMESTAMPTZ" else [""]
        rows = [(dice.randrange(4), None if n and dice.random() < 0.1 else times.moment() + dice.choice(offsets)) for n in range(25)]
        db.executemany(f"INSERT INTO {name} VALUES (?, ?)", rows)


def plain_tables(db: DuckDBPyConnection, dice: Queries) -> str:
    """Small Parquet files without times. Returns the statements that name them."""
    fill(db, dice)
    db.execute("".join(f"COPY {name} TO '{name}.parquet';" for name in NUMBER_TABLES))
    return "".join(f"CREATE VIEW {name} AS FROM '{name}.parquet';\n" for name in NUMBER_TABLES)


def varied_tables(db: DuckDBPyConnection, dice: Queries) -> Tables:
    tables = Tables(dice.choice(ZONES), {})
    db.execute(f"SET TimeZone = '{tables.zone}'")
    fill(db, dice)
    kinds = dict(zip(TIME_TABLES, dice.sample(TYPES, 3), strict=True))
    fill_times(db, dice, kinds)
    padded = dice.choice([*NUMBER_TABLES, *TIME_TABLES, *[""] * 24])
    for name in NUMBER_TABLES + TIME_TABLES:
        # A text file needs rows for its types.
        ending = "parquet" if name == "c" else dice.choice(["parquet", "csv", "ndjson"])
        rows, where = f"FROM {name}", ""
        if name == padded:
            padding = "array_to_string([md5((range * 12 + n)::TEXT) FOR n IN range(12)], '')"
            rows, where = f"SELECT *, 'none' AS padding {rows} UNION ALL BY NAME SELECT {padding} AS padding FROM range({PADDING})", " WHERE padding = 'none'"
        db.execute(f"COPY ({rows}) TO '{name}.{ending}' {'(COMPRESSION uncompressed)' if ending == 'parquet' else ''}")
        if name in TIME_TABLES:
            # A time in JSON is text until it is cast.
            columns = f"k, t::{kinds[name]} AS t" if ending == "ndjson" else "k, t"
        else:
            columns = "k, v, s, d" if ending == "parquet" else "k, v, s, d::DECIMAL(12, 2) AS d"
        tables.views[name] = f"SELECT {columns} FROM '{name}.{ending}'{where}"
    return tables


def seeded_queries(dice: Queries, count: int) -> list[tuple[str, bool]]:
    """Queries over those tables, each with whether it is ordered."""
    times = TimeQueries(dice, list(TIME_TABLES))
    return [dice.choice([dice.report, times.report])() for _ in range(count)]
