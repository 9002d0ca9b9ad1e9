"""Jobs that are run again with new input, edited, renamed and killed, against DuckDB over all input.

`jobs.py CONVEYORCTL --seeds 300 --from 0`. A run must give DuckDB's rows, or stop for a reason that its event explains and leave
the output as it was. After a stop, the advised way forward must give DuckDB's rows.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random
from typing import Any

import duckdb

Step = dict[str, Any]
Rows = Counter[tuple[Any, ...]]

EQUAL, STOPPED = "equal", "stopped with the data intact"
REGIONS = ["eu", "us"]
TABLES = {
    "orders": {"id": "int64", "customer": "int64", "region": "string", "amount": "int64", "placed": "timestamp"},
    "customers": {"customer": "int64", "city": "string"},
    "rates": {"customer": "int64", "since": "timestamp", "rate": "int64"},
}
TIMES = {"orders": "placed", "rates": "since"}
CRASH_POINTS = [
    "epoch-all-acked", "epoch-committed-not-published", "engine-state-upload-after", "engine-published", "engine-published",
    "file-publish-after-rename", "file-ledger-before-write", "file-ledger-after-write", "file-clean-after-delete",
]


@dataclass(frozen=True)
class Query:
    steps: list[Step]
    # Over `o`, the selected orders.
    sql: str
    # Its rows can be appended run by run.
    appends: bool = False
    # New input can change a row that was written.
    changes: bool = True


def customers(kind: str) -> Step:
    return {"join": {"with": "customers", "on": ["customer"], "type": kind}}


def rates(**settings: Any) -> Step:
    return {"join": {"with": "rates", "on": ["customer"], "type": "left", "select": ["rate"], **settings}}


def totals(*key: str, of: str = "amount", **settings: Any) -> Step:
    compute = {"total": f"sum({of})", "kinds": f"count(DISTINCT {of})"}
    return {"aggregate": {"compute": compute, **settings} | ({"key": list(key)} if key else {})}


SUMS = "sum(amount) AS total, count(DISTINCT amount) AS kinds"
BY_CUSTOMER = f"(SELECT customer, {SUMS} FROM o GROUP BY ALL)"
HAVING = "SELECT customer, count(*) AS n FROM {} GROUP BY customer HAVING count(*) < 3"
QUERIES = [
    *(Query([customers(kind)], f"SELECT id, customer, city FROM o {kind} JOIN customers USING (customer)", True, kind != "inner")
      for kind in ("inner", "left", "full")),
    Query([rates(asOf=True)], "SELECT id, rate FROM o ASOF LEFT JOIN rates r ON o.customer = r.customer AND placed >= since", True),
    Query([rates(within="1h"), customers("inner")],
          """SELECT id, rate, city FROM o JOIN customers USING (customer)
             LEFT JOIN rates r ON o.customer = r.customer AND abs(epoch(placed) - epoch(since)) <= 3600""", True),
    Query([totals()], f"SELECT {SUMS} FROM o"),
    Query([{"sql": HAVING.format("input")}], HAVING.format("o")),
    Query([{"sql": "SELECT DISTINCT customer FROM input"}], "SELECT DISTINCT customer FROM o"),
    Query([{"top": {"key": ["customer"], "orderBy": ["amount DESC", "id"], "limit": 2}}],
          "SELECT id FROM o QUALIFY row_number() OVER (PARTITION BY customer ORDER BY amount DESC, id) <= 2"),
    Query([totals("customer", window={"size": "2h", "every": "1h"})],
          f"SELECT customer, {SUMS} FROM o, range(2) t(back) GROUP BY customer, hour(placed) - back"),
    Query([totals("customer", window={"gap": "1h"})],
          f"""SELECT customer, {SUMS} FROM (
                SELECT *, count(*) FILTER (pause >= 3600) OVER (PARTITION BY customer ORDER BY placed) AS visit
                FROM (SELECT *, epoch(placed - lag(placed) OVER (PARTITION BY customer ORDER BY placed)) AS pause FROM o))
              GROUP BY customer, visit"""),
    *(Query([customers(kind), totals("city")], f"SELECT city, {SUMS} FROM o {kind} JOIN customers USING (customer) GROUP BY ALL")
      for kind in ("inner", "left")),
    Query([totals("customer"), customers("full")], f"SELECT customer, total, city FROM {BY_CUSTOMER} FULL JOIN customers USING (customer)"),
    Query([totals("customer"), {"top": {"orderBy": ["total DESC", "customer"], "limit": 3}}, customers("left")],
          f"SELECT total, city FROM (FROM {BY_CUSTOMER} ORDER BY total DESC, customer LIMIT 3) LEFT JOIN customers USING (customer)"),
    Query([totals("customer"), {"join": {"with": "selected", "on": ["customer"], "select": ["id"]}}],
          f"SELECT id, total FROM {BY_CUSTOMER} JOIN o USING (customer)"),
]


@dataclass(frozen=True)
class Manifest:
    existing: str
    default: str = REGIONS[0]
    parallelism: int = 1
    least: int = 0
    pipeline: str = "p"
    step: str = "step"
    sink: str = "out"


class Wrong(Exception):
    pass


class Sequence:
    def __init__(self, program: str, seed: int, folder: Path, outcomes: Counter[str]) -> None:
        self.program, self.folder, self.outcomes = program, folder, outcomes
        self.random, self.query = Random(seed), QUERIES[seed % len(QUERIES)]
        self.manifest = Manifest("append" if self.query.appends and self.random.random() < 0.6 else "replace")
        self.path = self.random.choice(["out", "out/${params.region}.ndjson"])
        self.region, self.number = REGIONS[0], 0
        self.unknown = self.random.sample(range(12), 12)
        self.minutes = self.random.sample(range(600), 600)
        # By region, as of its last run.
        self.expected: dict[str, Rows] = {}
        self.history: list[str] = []
        self.db = duckdb.connect(config={"threads": 1})
        for table, columns in TABLES.items():
            self.db.execute(f"CREATE TABLE {table} ({', '.join(f'{name} {kind}' for name, kind in columns.items())})")
            (folder / table).mkdir()
            self.deliver(table)
        self.columns = [column[0] for column in self.db.execute(f"WITH o AS (FROM orders) {self.query.sql}").description]

    def deliver(self, table: str) -> None:
        random, lines = self.random, []
        for _ in range({"orders": 16, "customers": min(4, len(self.unknown)), "rates": 5}[table]):
            self.number += 1
            time = "2026-03-01T{:02}:{:02}:00Z".format(*divmod(self.minutes.pop(), 60))
            customer = self.unknown.pop() if table == "customers" else random.choice([*range(8), None])
            row = {"id": self.number, "customer": customer, "region": random.choice(REGIONS), "amount": random.randrange(9),
                   "city": random.choice("abc"), "placed": time, "since": time, "rate": self.number}
            if self.query.appends and random.random() < 0.1:
                row["placed"] = None
            lines.append(json.dumps({name: row[name] for name in TABLES[table]}) + "\n")
        if lines:
            path = self.folder / table / f"{self.number}.ndjson"
            path.write_text("".join(lines))
            self.db.execute(f"COPY {table} FROM '{path}' (FORMAT json)")

    def deliver_some(self) -> None:
        for table in TABLES:
            if self.random.random() < 0.6:
                self.deliver(table)

    def answer(self) -> Rows:
        selected = f"FROM orders WHERE region = '{self.region}' AND amount >= {self.manifest.least}"
        return Counter((*row, self.region) for row in self.db.execute(f"WITH o AS ({selected}) {self.query.sql}").fetchall())

    def output(self) -> Rows:
        lines = [line for path in self.folder.glob("out/*.ndjson") for line in path.read_text().splitlines()]
        return Counter(tuple(map(json.loads(line).get, [*self.columns, "tag"])) for line in lines)

    def start(self, *flags: str, crash_at: str = "") -> subprocess.CompletedProcess[str]:
        manifest = self.manifest
        used = ["orders", *(step["join"]["with"] for step in self.query.steps if "join" in step)]
        sources = [{"name": name, "file": {"path": f"{name}/*.ndjson"}, "schema": schema}
                   | ({"eventTime": {"column": TIMES[name]}} if name in TIMES else {}) for name, schema in TABLES.items() if name in used]
        steps = [
            {"name": "selected", "from": "orders", "filter": f"region = ${{params.region}} AND amount >= {manifest.least}"},
            *({"name": f"{manifest.step}{number}"} | step for number, step in enumerate(self.query.steps)),
            {"select": self.columns}, {"compute": {"tag": "${params.region}"}},
        ]
        spec = {"mode": "job", "laterRuns": "incremental", "params": {"region": {"default": manifest.default}}, "parallelism": manifest.parallelism,
                "checkpoint": {"interval": "10ms" if crash_at else "10s"}, "sources": sources, "steps": steps,
                "sink": {"name": manifest.sink, "file": {"path": self.path, "existing": manifest.existing}}}
        document = {"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": manifest.pipeline}, "spec": spec}
        (self.folder / "p.yaml").write_text(json.dumps(document))
        done = subprocess.run(
            [self.program, "run", "p.yaml", "--set", f"region={self.region}", *flags], cwd=self.folder, capture_output=True, text=True,
            env=os.environ | ({"CONVEYOR_CRASH_AT": crash_at} if crash_at else {}), timeout=300)
        self.history.append(f"{manifest} {self.region} {flags} {crash_at}: exit {done.returncode}\n{done.stderr}")
        return done

    def run(self, *flags: str, may_stop: str = "", pending: Rows | None = None) -> bool:
        """Returns whether the run has finished. `pending` has the rows that a killed run may have committed."""
        before, done = self.output(), self.start(*flags)
        found = self.output()
        if done.returncode == 0:
            self.expected[self.region] = self.answer()
            expected: Rows = sum(self.expected.values(), Counter())
            if found != expected:
                raise Wrong(f"missing {expected - found}, extra {found - expected}")
            self.outcomes[EQUAL] += 1
            return True
        is_outdated = self.query.changes and self.manifest.existing == "append" and "result-outdated" in done.stderr
        if done.returncode not in (1, 2) or not (is_outdated or may_stop and may_stop in done.stderr):
            raise Wrong("the run stopped without a reason")
        if not before <= found <= before | (pending or Counter()):
            raise Wrong(f"a run that stopped has removed {before - found} and added {found - before}")
        self.outcomes[STOPPED] += 1
        if is_outdated:
            self.manifest = replace(self.manifest, existing="replace")
            return self.run()
        return False

    def kill(self) -> None:
        self.start(crash_at=f"{self.random.choice(CRASH_POINTS)}:1")
        pending = self.answer()
        self.deliver_some()
        self.run(pending=pending)

    def edit(self, may_stop: str, **changes: Any) -> None:
        """A refused edit is undone, or applied by a reset of each instance."""
        before, self.manifest = self.manifest, replace(self.manifest, **changes)
        if self.run(may_stop=may_stop):
            return
        if "least" in changes or "step" in changes:
            self.manifest = replace(self.manifest, existing="replace")
            for region in list(self.expected):
                self.region = region
                self.run("--reset")
        else:
            self.manifest = before
            self.run()

    def lose_data_directory(self) -> None:
        """The sink is renamed too, so that it finds no ledger of its own."""
        shutil.rmtree(self.folder / ".conveyor")
        self.manifest, self.region = replace(self.manifest, sink="other", default=REGIONS[0]), REGIONS[0]
        if not self.run(may_stop="rows-again"):
            shutil.rmtree(self.folder / "out")
            self.expected.clear()
            self.run()

    def play(self) -> None:
        random = self.random
        self.run()
        for event in random.choices(["again", "kill", "values", "parallelism", "filter", "step", "sink"], [3, 4, 3, 3, 1, 1, 1], k=4):
            self.deliver_some()
            match event:
                case "again":
                    self.run()
                case "kill":
                    self.kill()
                case "values":
                    self.region = random.choice(REGIONS)
                    self.edit("", default=random.choice(REGIONS))
                case "parallelism":
                    self.edit("", parallelism=random.randint(1, 3))
                case "filter":
                    self.edit("state-would-be-lost", least=self.manifest.least + 1)
                case _:
                    self.edit("state-would-be-lost", **{event: getattr(self.manifest, event) + "x"})
        match random.choice(["rename", "lose", "archive"]):
            case "rename":
                self.edit("rows-again", pipeline="q")
            case "lose":
                self.lose_data_directory()
            case _:
                for path in [path for table in TABLES for path in (self.folder / table).iterdir()]:
                    path.unlink()
                self.deliver_some()
                self.run()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument("--seeds", type=int, default=len(QUERIES))
    parser.add_argument("--from", dest="first", type=int, default=0)
    arguments = parser.parse_args()
    outcomes: Counter[str] = Counter()
    failed = []
    for seed in range(arguments.first, arguments.first + arguments.seeds):
        with tempfile.TemporaryDirectory() as folder:
            sequence = Sequence(arguments.program, seed, Path(folder), outcomes)
            try:
                sequence.play()
            except Wrong as wrong:
                failed.append(seed)
                print(*sequence.history, f"seed {seed}: {wrong}\n", sep="\n", file=sys.stderr)
    print(f"{arguments.seeds} seeds: {outcomes[EQUAL]} runs {EQUAL}, {outcomes[STOPPED]} {STOPPED}, {len(failed)} wrong")
    sys.exit(f"failed seeds: {failed}" if failed else None)


if __name__ == "__main__":
    main()
