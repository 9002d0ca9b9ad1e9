"""What a changed row costs as the table grows:

    python3 benches/compare/changes.py

Loads 1 and 10 million orders into a join, an aggregate and a top 10, and then changes rows at random, in both pipelines in turn.
The cost is the CPU time from a file of changes to its committed result, so it includes a checkpoint.
"""

import argparse
import json
import random
import statistics
import subprocess
import time
from collections.abc import Iterable
from pathlib import Path

from harness import build, fresh, machine, table

QUERY = """SELECT region, sum(amount) AS total, max(amount) AS most FROM orders JOIN shops ON shop = shops.id
    GROUP BY region ORDER BY most DESC LIMIT 10"""


class Pipeline:
    def __init__(self, program: Path, rows: int) -> None:
        self.folder, self.rows, self.most, names = fresh(f"changes-{rows}"), rows, 10**9, ["orders", "shops"]
        spec = {
            "edition": 2,
            "checkpoint": {"interval": "200ms"},
            "sources": [{"name": f"{name}-files", "file": {"path": f"{name}-*.csv"}} for name in names],
            "steps": [*({"name": name, "from": f"{name}-files", "table": {"key": ["id"]}} for name in names), {"sql": QUERY}],
            "sink": {"name": "out", "file": {"path": "out"}},
        }
        (self.folder / "p.yaml").write_text(json.dumps({"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": "p"}, "spec": spec}))
        (self.folder / "shops-0.csv").write_text("id,region\n" + "".join(f"{n},{n % 100}\n" for n in range(10_000)))
        self.write(range(1, rows))
        self.process = subprocess.Popen([program, "run", "-q", "p.yaml"], cwd=self.folder)

    def write(self, keys: Iterable[int]) -> None:
        """Changes these orders, and then one more to a new maximum."""
        self.most += 1
        with (self.folder / "new").open("w") as file:
            file.write("id,shop,amount\n")
            file.writelines(f"{key},{key % 10_000},{random.getrandbits(29)}\n" for key in keys)
            file.write(f"{random.randrange(self.rows)},{random.randrange(10_000)},{self.most}\n")
        (self.folder / "new").rename(self.folder / f"orders-{self.most}.csv")

    def wait(self) -> float:
        """The CPU milliseconds so far, once the last change is in the result."""
        while not any(f'"most":{self.most}' in file.read_text() for file in self.folder.glob("out/*.ndjson")):
            if self.process.poll() is not None:
                raise SystemExit("the pipeline has stopped")
            time.sleep(0.1)
        # The id of a process's CPU clock in Linux.
        return time.clock_gettime(~self.process.pid << 3 | 2) * 1000

    def cost(self, count: int) -> float:
        before = self.wait()
        self.write(random.sample(range(self.rows), count - 1))
        return self.wait() - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, nargs=2, default=[1_000_000, 10_000_000])
    parser.add_argument("--program", type=Path, help="the conveyorctl to measure; by default a release build of this tree")
    given = parser.parse_args()
    both = [Pipeline((given.program or build("conveyor-cli", "conveyorctl")).resolve(), rows) for rows in given.rows]
    try:
        costs = {"the first load": [one.wait() for one in both]}
        for count in 1, 1000:
            samples = [[one.cost(count) for one in both] for _ in range(9)]
            costs[f"{count} changed"] = [statistics.median(of_one) for of_one in zip(*samples, strict=True)]
    finally:
        for one in both:
            one.process.kill()
    lines = [[name, f"{small:,.1f}", f"{large:,.1f}", f"{large / small:.2f}"] for name, (small, large) in costs.items()]
    print(machine(), table(["CPU ms", *(f"{rows:,} rows" for rows in given.rows), "ratio"], lines), sep="\n\n")


if __name__ == "__main__":
    main()
