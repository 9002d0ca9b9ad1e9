"""Jobs and scripts share names, folders and a data directory. No command may destroy the only copy of a row.

After each act, every row that was ever published is in its folder, in that folder's trash, or superseded according to the model here.
TRASH_SEEDS sets the number of sequences.
"""

import json
import os
import random
import shutil
import subprocess

import pytest
from rigs import PROGRAM, SEED

ACTS = 18
NAMES = ["sales", "load"]
FOLDERS = ["a", "b"]
DAYS = [1, 2, 3]
CRASHES = ["file-publish-after-rename", "file-clean-before-delete", "file-clean-after-delete", "file-ledger-after-write", "epoch-begin-before"]


def numbers(files):
    return {json.loads(line)["n"] for file in files for line in file.read_text().splitlines()}


class User:
    def __init__(self, seed, folder):
        self.dice = random.Random(seed)
        self.folder = folder
        self.serial = 0
        self.history = []
        self.targets = dict.fromkeys(NAMES, "a")
        # For each folder, the rows that must not be lost.
        self.owed = {name: set() for name in FOLDERS}
        # A script has superseded these rows. If it was killed, a later script deletes them.
        self.superseded = {name: set() for name in FOLDERS}
        for day in DAYS:
            self.deliver(day)

    def deliver(self, day=None):
        self.serial += 1
        day = day or self.dice.choice(DAYS)
        self.write(self.folder / f"in/{day}-{self.serial}.ndjson")

    def write(self, file):
        self.serial += 1
        file.write_text(json.dumps({"n": self.serial, "day": int(file.name[0])}) + "\n")

    def some_file(self):
        return self.dice.choice(sorted(self.folder.glob("in/*")))

    def prune(self):
        self.some_file().unlink()
        self.deliver()

    def correct(self):
        self.write(self.some_file())

    def lose_data_directory(self):
        shutil.rmtree(self.folder / ".conveyor", ignore_errors=True)

    def command(self, *words):
        """Returns whether it has succeeded. It may be killed, and the user may follow the advice of a refusal."""
        crash = {"CONVEYOR_CRASH_AT": self.dice.choice(CRASHES)} if self.dice.random() < 0.25 else {}
        done = subprocess.run([PROGRAM, *words], cwd=self.folder, env=os.environ | crash, capture_output=True, text=True, timeout=120, check=False)
        self.history.append(f"{words} {crash}: {done.returncode}\n{done.stderr}")
        assert "panicked" not in done.stderr, done.stderr
        for flag in "--accept-state-loss", "--reset":
            if done.returncode and flag in done.stderr and flag not in words and words[0] == "run" and self.dice.random() < 0.7:
                return self.command(*words, flag)
        return done.returncode == 0

    def job(self, *flags):
        name = self.dice.choice(NAMES)
        if self.dice.random() < 0.2:
            self.targets[name] = self.dice.choice(FOLDERS)
        spec = {
            "edition": 2, "mode": "job", "laterRuns": "incremental",
            "source": {"name": "in", "file": {"path": "in/*.ndjson"}},
            "steps": [{"filter": f"n > -{self.dice.randint(1, 2)}"}],
            "sink": {"name": "out", "file": {"path": self.targets[name], "format": "ndjson", "partitionBy": ["day"]}},
        }
        manifest = {"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": name}, "spec": spec}
        (self.folder / "job.yaml").write_text(json.dumps(manifest))
        self.command("run", "job.yaml", *flags)

    def reset(self):
        self.job("--reset")

    def roll_back(self):
        self.job("--from-savepoint", f"before-v{self.dice.randint(2, 3)}")

    def script(self):
        target = self.dice.choice(FOLDERS)
        day = self.dice.choice(DAYS)
        option = self.dice.choice(["", ", OVERWRITE", ", OVERWRITE_OR_IGNORE"])
        file = f"{self.dice.choice([*NAMES, 'daily'])}.sql"
        sql = f"COPY (FROM 'in/*.ndjson' WHERE day = ${{params.day}}) TO '{target}' (FORMAT json, PARTITION_BY (day){option})"
        (self.folder / file).write_text(sql)
        # A script supersedes the partition that it is told to overwrite, and otherwise only a script's result for the same day.
        # The names of a script's files have more parts than those of a job's.
        pattern = "*" if "IGNORE" in option else "*-*-*-*-*-*-*-*"
        self.superseded[target] |= numbers(self.folder.glob(f"{target}/day={day}/{pattern}"))
        if self.command("run", file, "--set", f"day={day}"):
            self.owed[target] -= self.superseded[target]
            self.superseded[target] = set()

    def act(self):
        acts = [self.deliver, self.prune, self.prune, self.correct, self.reset, self.reset, self.roll_back, *[self.job] * 4, *[self.script] * 3]
        act = self.lose_data_directory if self.dice.random() < 0.04 else self.dice.choice(acts)
        self.history.append(act.__name__)
        act()

    def check(self):
        for name in FOLDERS:
            published = numbers(self.folder.glob(f"{name}/day=*/*"))
            trashed = numbers(self.folder.glob(f"{name}/_conveyor/trash/*/day=*/*"))
            lost = self.owed[name] - self.superseded[name] - published - trashed
            assert not lost, f"{name} has lost {lost}:\n" + "\n".join(self.history)
            self.owed[name] |= published


@pytest.mark.parametrize("seed", range(SEED, SEED + int(os.environ.get("TRASH_SEEDS", 2))))
def test_no_row_loses_its_only_copy(seed, job):
    user = User(seed, job.folder)
    for _ in range(ACTS):
        user.act()
        user.check()
    assert any(user.owed.values()), "nothing was published"
