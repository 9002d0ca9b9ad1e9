"""Random everyday acts and kills, against DuckDB. AGAIN_SEEDS sets the number of sequences, and `-s` prints the stops of each.

A rebuild must never stop. An incremental job may, and must be right after the printed advice is followed.
"""

import os
import random
import re
import shutil
import time

import duckdb
import pytest
from outputs import FILES, TABLES, records
from rigs import SEED

KINDS = [(kind, mode) for mode in ("rebuild", "incremental") for kind in [*FILES, *TABLES]]
# The sample has each output once, in alternating modes.
SEEDS = range(SEED, SEED + int(os.environ["AGAIN_SEEDS"])) if "AGAIN_SEEDS" in os.environ else range(SEED, SEED + len(KINDS), 2)
CASES = [(seed, *KINDS[seed % len(KINDS)]) for seed in SEEDS]
ACTS = 6
QUERIES = [
    "SELECT n, shop, v FROM input WHERE v > {}",
    "SELECT shop, v * 2 AS twice, n FROM input WHERE v > {}",
    "SELECT shop, count(*) AS n, max(v) AS v FROM input WHERE v > {} GROUP BY shop",
]
CRASHES = ["file-publish-after-rename", "file-clean-after-delete", "file-ledger-after-write", "file-join-before", "file-join-after"]


def canonical(rows):
    return sorted(sorted(row.items()) for row in rows)


class User:
    def __init__(self, seed, job, out, mode):
        self.dice, self.job, self.out, self.mode = random.Random(seed), job, out, mode
        self.query, self.bound, self.fraction, self.serial, self.stops, self.seconds = QUERIES[0], 0, "", 0, 0, 0
        self.sink = out.having(existing="replace") if mode == "rebuild" and self.dice.random() < 0.5 else out.sink
        self.add_file()

    def write(self, path):
        self.serial += 1
        values = [99, *self.dice.choices(range(99), k=self.dice.randint(0, 20))]
        path.write_text("n,shop,v\n" + "".join(f"{100 * self.serial + n},{self.dice.choice('abc')},{v}{self.fraction}\n" for n, v in enumerate(values)))

    def some_file(self):
        return self.dice.choice(sorted(self.job.folder.glob("in/*")))

    def add_file(self):
        self.write(self.job.folder / f"in/{self.serial}.csv")

    def correct_file(self):
        self.write(self.some_file())

    def rename_file(self):
        file = self.some_file()
        file.rename(file.with_stem("x" + file.stem))

    def new_export(self):
        self.some_file().unlink()
        self.fraction = self.dice.choice(["", ".5"])
        self.add_file()

    def edit_filter(self):
        self.bound = (self.bound + self.dice.randint(1, 89)) % 90

    def edit_columns(self):
        self.query = self.dice.choice(QUERIES)

    def delete_output(self):
        self.dice.choice([self.out.delete, self.out.empty])()

    def delete_data_directory(self):
        shutil.rmtree(self.job.folder / ".conveyor")

    def act(self):
        acts = [self.add_file, self.add_file, self.correct_file, self.rename_file, self.edit_filter, self.delete_output, self.delete_data_directory]
        act = self.dice.choice(acts + [self.new_export, self.edit_columns, self.edit_columns] * (self.mode == "rebuild"))
        act()
        return act.__name__

    def start(self, *flags):
        steps = [{"sql": self.query.format(self.bound)}]
        return self.job.define({"file": {"path": "in/*.csv"}}, self.sink, laterRuns=self.mode, steps=steps).start("run", *flags)

    def run(self, *flags):
        """Returns the exit code and all that was printed. Sometimes a killed run comes first."""
        printed = ""
        if self.seconds and self.dice.random() < 0.4:
            with pytest.MonkeyPatch.context() as patch:
                patch.setenv("CONVEYOR_CRASH_AT", self.dice.choice(CRASHES))
                self.start(*flags)
            time.sleep(self.seconds * self.dice.uniform(0.4, 1.1))
            self.job.kill()
            printed = self.job.log()
        began = time.monotonic()
        code = self.start(*flags).wait(120)
        self.seconds = min(1, time.monotonic() - began)
        return code, printed + self.job.log()

    def follow_advice(self, printed):
        if "empty the table" in printed:
            self.out.empty()
        flags = re.search("--reset( --accept-state-loss)?", printed)
        assert flags, printed
        return self.run(*flags[0].split())

    def expected(self):
        files = f"read_csv('{self.job.folder}/in/*.csv', union_by_name = true)"
        return records(duckdb.execute(self.query.format(self.bound).replace("input", files)))


@pytest.mark.parametrize(("seed", "out", "mode"), CASES, indirect=["out"])
def test_the_output_is_right_after_each_act(seed, out, mode, job):
    user, history = User(seed, job, out, mode), []
    for number in range(ACTS + 1):
        history.append(user.act() if number else "first run")
        code, printed = user.run()
        user.stops += code != 0
        # An edit does not stop it, but it must say how to compute the earlier rows again.
        if mode == "incremental" and (code or history[-1] == "edit_filter"):
            history.append(printed)
            code, printed = user.follow_advice(printed)
        assert code == 0, f"{history}\n{printed}"
        assert canonical(out.rows()) == canonical(user.expected()), f"{history}\n{printed}"
    print(f"\n{mode}: {user.stops} stops after {ACTS} acts")
