"""Other programs filter, sort and join what Conveyor wrote: `readers.py FOLDER`, with rows.parquet and rows.arrow in it."""

import pathlib
import sys
from collections.abc import Callable

import duckdb
import pandas
import polars
import pyarrow.compute
import pyarrow.dataset


def with_pyarrow(path: pathlib.Path) -> list[int]:
    data = pyarrow.dataset.dataset(path, format=path.suffix[1:])
    rows = data.to_table(filter=pyarrow.compute.field("city") != "Oslo").select(["id", "city"])
    return list(rows.join(data.to_table(columns=["city"]), "city").sort_by("city")["id"].to_pylist())


def with_pandas(path: pathlib.Path) -> list[int]:
    rows = pandas.read_parquet(path, filters=[("id", ">", 0)]) if path.suffix == ".parquet" else pandas.read_feather(path)
    return list(rows[rows["city"] != "Oslo"].merge(rows[["city"]], on="city").sort_values("city")["id"])


def with_polars(path: pathlib.Path) -> list[int]:
    rows = polars.read_parquet(path) if path.suffix == ".parquet" else polars.read_ipc(path)
    return list(rows.filter(polars.col("city") != "Oslo").join(rows.select("city"), on="city").sort("city")["id"])


def with_duckdb(path: pathlib.Path) -> list[int]:
    query = f"SELECT a.id FROM '{path}' a JOIN '{path}' b USING (city) WHERE city <> 'Oslo' ORDER BY city"
    return [row[0] for row in duckdb.sql(query).fetchall()]


def check(reader: Callable[[pathlib.Path], list[int]], name: str) -> None:
    found = reader(pathlib.Path(sys.argv[1]) / name)
    if found != [3, 1]:
        sys.exit(f"{reader.__name__}, {name}: {found}")


if __name__ == "__main__":
    check(with_duckdb, "rows.parquet")
    for one in (with_pyarrow, with_pandas, with_polars):
        check(one, "rows.parquet")
        check(one, "rows.arrow")
