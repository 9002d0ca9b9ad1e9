"""examples/nexmark computed again by DuckDB: `nexmark.py <folder of the example> <folder of the output>`."""

import re
import sys
from pathlib import Path

from common import Judge

TABLES = ["persons", "auctions", "bids"]


def answers() -> dict[str, str]:
    """The SQL of each query."""
    return dict(re.findall(r"^-- (q\d+)\n(.*?);$", Path(__file__).with_suffix(".sql").read_text(), re.M | re.S))


def with_events(example: Path, out: Path) -> Judge:
    """A judge whose tables are the events that the example's `pipeline.yaml` wrote."""
    judge = Judge()
    judge.run(f"CREATE VIEW side AS FROM '{example}/side.csv'")
    for table in TABLES:
        times = "date_time::TIMESTAMP AS date_time" + (", expires::TIMESTAMP AS expires" if table == "auctions" else "")
        judge.run(f"CREATE VIEW {table} AS SELECT * REPLACE ({times}) FROM '{out}/{table}/*.parquet'")
    return judge


def written(out: Path, query: str) -> str:
    """The SQL that reads Conveyor's result."""
    if query == "q10":
        return f"FROM read_csv('{out}/q10/*/*/*.csv', hive_types_autocast = false)"
    return f"FROM '{out}/{query}/*.parquet'"


def main(example: Path, out: Path) -> None:
    assert {path.stem for path in example.glob("q*.yaml")} == set(answers()) - {"q6"}
    judge = with_events(example, out)
    for query, sql in answers().items():
        judge.same(f"{query} in SQL", written(out / "sql", query), sql)
        if query != "q6":
            judge.same(query, written(out, query), sql)
    judge.end()


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
