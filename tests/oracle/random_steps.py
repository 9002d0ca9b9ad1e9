"""Random chains of steps over random rows, compared with DuckDB: rows, and which of them became dead letters.

`random_steps.py <conveyorctl> <folder> <cases> <seed> [<first case>]`. Every case runs twice, in pipelines of many cases: with one
subtask and with three, from different formats and with batches of different sizes. A case depends on the seed and its number alone.
"""

import json
import math
import os
import random
import shutil
import subprocess
import sys
from collections.abc import Iterable, Sequence
from decimal import Decimal
from typing import Any

import duckdb
from chains import COLUMNS, KEYS, chain, described
from dialects import DATE, DATES, DECIMAL, DECIMALS, DUCK, FLOAT, FLOATS, INT, INTS, ODD, SMALL, TEXT, TEXTS, TIME, TIMES, quoted

Letter = tuple[int, int | None]

TYPES = {"id": "int64", "i": "int64", "k": "int64", "f": "float64", "g": "float64", "d": "decimal(12, 2)", "e": "decimal(12, 2)",
         "s": "string", "t": "string", "day": "date", "ts": "timestamp", "b": "bool", "c": "bool"}
TOGETHER = 60  # cases in one process
TABLES = 6
ROWS = 50


def pool(name: str, plain: bool) -> list[str]:
    """Values of a column, as SQL."""
    of = COLUMNS[name]
    if of == INT:
        return [str(value) for value in (SMALL if name == "k" else INTS)]
    if of == FLOAT:
        # JSON has neither NaN nor infinity.
        return [f"'{value}'::DOUBLE" for value in FLOATS + ([] if plain else ODD)]
    if of == TEXT:
        return [quoted(value) for value in (TEXTS if name == "s" else TEXTS[:9])]
    return {DECIMAL: DECIMALS, DATE: [quoted(value) for value in DATES], TIME: [quoted(value) for value in TIMES]}.get(of, ["true", "false"])


class Tables:
    """Random tables in DuckDB, and as files that a pipeline reads."""

    def __init__(self, con: duckdb.DuckDBPyConnection, folder: str, seed: str) -> None:
        self.con, self.folder = con, folder
        for number in range(TABLES):
            r = random.Random(f"{seed} table {number}")
            self.fill(f"t{number}", r, plain=number % 2 == 0)
        for name, (of, _) in KEYS.items():
            values: dict[str, Iterable[object]]
            values = {INT: INTS, FLOAT: [f"'{value}'::DOUBLE" for value in FLOATS[1:] + ODD], DECIMAL: DECIMALS, TEXT: map(quoted, TEXTS), DATE: map(quoted, DATES), TIME: map(quoted, TIMES)}
            rows = ", ".join(f"({nr}, {value})" for nr, value in enumerate(list(values[of])))
            con.execute(f"CREATE TABLE {name} AS SELECT nr::BIGINT AS nr, key::{DUCK[of]} AS key FROM (VALUES {rows}) AS v(nr, key)")
            self.write(name, f"{name}.parquet")
        self.convert()

    def fill(self, table: str, r: random.Random, plain: bool) -> None:
        pools = {name: pool(name, plain) for name in COLUMNS if name != "id"}
        value = lambda name: "NULL" if r.random() < 0.15 else r.choice(pools[name])
        rows = ", ".join(f"({id}, {', '.join(value(name) for name in pools)})" for id in range(ROWS))
        columns = ", ".join(f"{name}::{DUCK[of]} AS {name}" for name, of in COLUMNS.items())
        self.con.execute(f"CREATE TABLE {table} AS SELECT {columns} FROM (VALUES {rows}) AS v({', '.join(COLUMNS)})")
        self.write(table, f"{table}-one.parquet")
        os.makedirs(f"{self.folder}/{table}-many")
        start = 0
        while start < ROWS:
            end = start + r.randint(1, 9)
            self.write(f"(FROM {table} WHERE id >= {start} AND id < {end})", f"{table}-many/{start}.parquet")
            start = end

    def write(self, table: str, path: str) -> None:
        zoned = [name for (name, of, *_) in self.con.execute(f"DESCRIBE FROM {table}").fetchall() if of == "TIMESTAMP"]
        replaced = ", ".join(f"{name}::TIMESTAMPTZ AS {name}" for name in zoned)
        replaced = f"REPLACE ({replaced})" if zoned else ""
        self.con.execute(f"COPY (SELECT * {replaced} FROM {table}) TO '{self.folder}/{path}' (FORMAT parquet)")

    def convert(self) -> None:
        """Lets Conveyor write the formats that DuckDB cannot, and Parquet with row groups of a few rows."""
        sources, sinks = [], []
        for number in range(TABLES):
            table = f"t{number}"
            sources.append({"name": table, "file": {"path": f"{table}-one.parquet"}})
            files: dict[str, dict[str, object]]
            files = {"tiny.parquet": {"maxRowGroupRows": 4}, "whole.arrow": {"format": "ipc"}, "whole.avro": {}}
            files |= {"whole.ndjson": {}} if number % 2 == 0 else {}
            for file, settings in files.items():
                name = f"{table}-{file.replace('.', '-')}"
                sinks.append({"name": name, "from": table, "file": {"path": f"{table}-{file}", **settings}})
        run("prepare", self.folder, {"sources": sources, "sinks": sinks, "parallelism": 1})

    def source(self, name: str, table: str, r: random.Random) -> dict[str, Any]:
        kinds = ["one.parquet", "many/*.parquet", "tiny.parquet", "tiny.parquet", "whole.arrow", "whole.avro"]
        kind = r.choice(kinds + (["whole.ndjson"] if int(table[1:]) % 2 == 0 else []))
        source: dict[str, Any] = {"name": name, "file": {"path": f"{table}-{kind}"}}
        if kind.endswith("arrow"):
            source["file"]["format"] = "ipc"
        return source | ({"schema": TYPES} if kind.endswith("ndjson") else {})


class Refused(Exception):
    """A pipeline that did not run to its end."""


def run(name: str, folder: str, spec: dict[str, Any]) -> None:
    document = {"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": name}, "spec": {"mode": "job", **spec}}
    with open(f"{folder}/{name}.yaml", "w", encoding="utf-8") as file:
        json.dump(document, file, ensure_ascii=False)
    done = subprocess.run([sys.argv[1], "run", "-f", f"{name}.yaml", "--data-dir", f".{name}", "--no-color"], cwd=folder, capture_output=True,
                          text=True, timeout=600)
    if done.returncode != 0:
        raise Refused(f"exit {done.returncode}: {done.stderr[-3000:]}")


class Case:
    """A chain over a table, and what DuckDB says of it."""

    def __init__(self, number: int, seed: str, con: duckdb.DuckDBPyConnection) -> None:
        r = random.Random(f"{seed} case {number}")
        self.number, self.table = number, f"t{r.randrange(TABLES)}"
        self.chain = chain(r)
        self.r = r
        self.letters: list[Letter] = []
        last = self.table
        for at, step in enumerate(self.chain.steps):
            if step.fails:
                failed = con.execute(f"SELECT id FROM {last} WHERE {step.fails}").fetchall()
                self.letters += [(at, id) for (id,) in failed]
                con.execute(f"CREATE TEMP TABLE c{number}_{at}_good AS FROM {last} WHERE ({step.fails}) IS NOT TRUE")
                last = f"c{number}_{at}_good"
            con.execute(f"CREATE TEMP TABLE c{number}_{at} AS {step.rows.format(last)}")
            last = f"c{number}_{at}"
        self.rows = self.read(con, last)

    def read(self, con: duckdb.DuckDBPyConnection, table: str) -> list[tuple[Any, ...]]:
        """All rows in an order that both sides have."""
        columns = self.chain.columns
        shown = ", ".join({TIME: "epoch_us({})", DATE: "{}::VARCHAR"}.get(of, "{}").format(name) for name, of in columns.items())
        rows = con.execute(f"SELECT {shown} FROM {table}").fetchall()
        return sorted(rows, key=lambda row: row[0] if self.chain.whole else [plain(value) for value in row])

    def add(self, spec: dict[str, Any], variant: str, tables: Tables) -> None:
        """Adds the chain to a pipeline, with names of its own."""
        name = f"c{self.number}"
        spec["sources"].append(tables.source(f"{name}-in", self.table, random.Random(f"{variant} {self.number}")))
        before = f"{name}-in"
        for at, step in enumerate(self.chain.steps):
            body = step.body
            if "split" in body:
                body = {"split": {f"{name}-{branch}": condition for branch, condition in body["split"].items()}}
            spec["steps"].append({"name": f"{name}-{at}", "from": before, **body})
            before = next(iter(body["split"])) if "split" in body else f"{name}-{at}"
        spec["sinks"].append({"name": name, "from": before, "file": {"path": f"{variant}/{name}.parquet"}})

    def judge(self, con: duckdb.DuckDBPyConnection, folder: str, variant: str, letters: dict[int, list[Letter]]) -> str | None:
        """What differs, if anything."""
        path = f"{folder}/{variant}/c{self.number}.parquet"
        rows = self.read(con, f"'{path}'") if os.path.exists(path) else []
        found: Sequence[Letter]
        expected: Sequence[Letter]
        found, expected = letters.get(self.number, []), self.letters
        if variant.endswith("one") and not self.chain.whole:
            # Nothing needs the id, so it is not read: the number of letters has to do.
            found, expected = ([(at, None) for at, _ in some] for some in (found, expected))
        found, expected = (sorted(some, key=str) for some in (found, expected))
        if found != expected:
            return f"letters {found}\n    instead of {expected}"
        if len(rows) != len(self.rows):
            return f"{len(rows)} rows instead of {len(self.rows)}:\n    {rows}\n    {self.rows}"
        for row, wanted in zip(rows, self.rows):
            if not all(map(same, row, wanted)):
                return f"the row {row}\n    instead of {wanted}\n    of {list(self.chain.columns)}"
        return None


def plain(value: object) -> tuple[int, object]:
    """A value that can be sorted: null first, NaN last."""
    if isinstance(value, (float, Decimal)):
        value = float(value) + 0.0
        return (2, 0) if math.isnan(value) else (1, value)
    return (0, 0) if value is None else (1, value)


def same(a: Any, b: Any) -> bool:
    if a is None or b is None or isinstance(a, (str, bool)) or isinstance(b, (str, bool)):
        return a == b and type(a) is type(b)
    if isinstance(a, float) or isinstance(b, float):
        a, b = float(a), float(b)
        return a == b or math.isnan(a) and math.isnan(b) or math.isclose(a, b, rel_tol=1e-11)
    return a == b


def letters(con: duckdb.DuckDBPyConnection, folder: str) -> dict[int, list[Letter]]:
    """For each case the failed rows as (step, id)."""
    found: dict[int, list[Letter]] = {}
    path = f"{folder}/dlq"
    if os.path.exists(path) and any(files for _, _, files in os.walk(path)):
        rows = con.execute("SELECT operator_name, CAST(json_extract(row_json, '$.id') AS BIGINT) "
                           f"FROM read_parquet('{path}/**/part-*.parquet', hive_partitioning = false)").fetchall()
        for step, id in rows:
            case, _, at = step.removeprefix("c").partition("-")
            found.setdefault(int(case), []).append((int(at), id))
    return found


def together(cases: list[Case], tables: Tables, con: duckdb.DuckDBPyConnection, folder: str, name: str) -> dict[int, str]:
    """Runs the cases in one process with each shape; what differs, by case."""
    wrong = {}
    for variant, parallelism in [("one", 1), ("three", 3)]:
        part = f"{name}-{variant}"
        spec = {"dialect": "datafusion", "parallelism": parallelism, "sources": [], "steps": [], "sinks": [],
                "dlq": {"path": f"{part}/dlq", "maxRatio": 1.0, "wholeRows": variant == "three"}}
        for case in cases:
            case.add(spec, part, tables)
        try:
            run(part, folder, spec)
        except Refused as refused:
            if len(cases) == 1:
                return {cases[0].number: str(refused)}
            middle = len(cases) // 2
            return together(cases[:middle], tables, con, folder, f"{name}a") | together(cases[middle:], tables, con, folder, f"{name}b")
        dead = letters(con, f"{folder}/{part}")
        for case in cases:
            if case.number not in wrong and (difference := case.judge(con, folder, part, dead)):
                wrong[case.number] = f"{variant}: {difference}"
    return wrong


def main() -> None:
    folder, count, seed = sys.argv[2], int(sys.argv[3]), sys.argv[4]
    first = int(sys.argv[5]) if len(sys.argv) > 5 else 0
    failed = rows = dead = 0
    for start in range(first - first % TOGETHER, first + count, TOGETHER):
        con = duckdb.connect()
        con.execute("SET TimeZone = 'UTC'; SET ieee_floating_point_ops = true; SET threads = 1")
        part = f"{folder}/{start}"
        os.makedirs(part)
        tables = Tables(con, part, f"{seed} {start // TOGETHER}")
        cases = [Case(number, seed, con) for number in range(max(start, first), min(start + TOGETHER, first + count))]
        rows += sum(len(case.rows) for case in cases)
        dead += sum(len(case.letters) for case in cases)
        wrong = together(cases, tables, con, part, "p")
        shutil.rmtree(part)
        for case in cases:
            if case.number in wrong:
                failed += 1
                print(f"case {case.number} of seed {seed}, over {case.table}:\n{described(case.chain)}\n  {wrong[case.number]}\n")
    print(f"{count} cases, {rows} rows and {dead} dead letters expected, {failed} cases differ")
    sys.exit(1 if failed or not rows or not dead else 0)


main()
