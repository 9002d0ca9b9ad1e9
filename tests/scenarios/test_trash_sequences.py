"""Jobs, rebuilds and scripts share names, targets and data directories. No command may destroy the only copy of a row.

After each act, every row that was ever published is in its target, in that target's trash, or superseded according to the model here.
A row leaves a target only if `plan` has announced a removal there.
TRASH_SEEDS sets the number of sequences for each kind of target, under `run` and on a cluster. Without it, a sample runs.
"""

import json
import os
import random
import re
import shutil
import subprocess
import time

import pytest
from rigs import PROGRAM, SEED, until
from trashes import KINDS, target

ACTS = 14
NAMES = ["sales", "load"]
DAYS = [1, 2, 3]
CRASHES = ["epoch-begin-before", "epoch-committed-not-published", "engine-publish-sink-before", "engine-publish-sink-after"]
FILE_CRASHES = ["file-publish-after-rename", "file-clean-before-delete", "file-clean-after-delete", "file-ledger-after-write"]


class Local:
    """Runs jobs in one of two copies of a project, each with its own input and data directory."""

    def __init__(self, folder):
        self.projects = [folder, folder / "copy"]
        self.settings = os.environ

    def start(self, user, file, flags):
        crashes = CRASHES + FILE_CRASHES * user.targets[0].has_files
        kill = user.dice.choice([None] * 6 + ["timer", user.dice.choice(crashes)])
        crash = {"CONVEYOR_CRASH_AT": kill} if kill in crashes else {}
        process = user.spawn("run", file, *flags, **crash)
        if kill == "timer":
            time.sleep(user.dice.uniform(0.05, 0.4))
            process.kill()
        return user.finish(process)

    def delete(self, user):
        shutil.rmtree(user.project / ".conveyor", ignore_errors=True)


class Remote:
    def __init__(self, cluster):
        self.cluster = cluster
        self.projects = [cluster.folder]
        self.settings = cluster.settings

    def start(self, user, file, flags):
        process = user.spawn("apply", file, *flags)
        is_killed = user.dice.random() < 0.15
        code, printed = user.finish(process)
        for name in re.findall(r"it has finished, and `conveyorctl resume (.*?)`", printed):
            user.finish(user.spawn("resume", name))
        if is_killed:
            time.sleep(user.dice.uniform(0, 0.3))
            self.cluster.restart("sidecar-1")
        until(lambda: self.phases() <= {"finished", "failed", "paused"})
        return code or int(self.phases() != {"finished"}), printed

    def phases(self):
        return {pipeline["phase"] for pipeline in self.cluster.get("pipelines")["items"]}

    def delete(self, user):
        user.finish(user.spawn("delete", user.name, "--force", *user.dice.choice([[], ["--purge"]])))


class User:
    def __init__(self, seed, runner, targets):
        self.dice = random.Random(seed)
        self.runner = runner
        self.targets = targets
        self.serial = 0
        self.history = []
        self.target_of = dict.fromkeys(NAMES, targets[0])
        self.published = {one.name: set() for one in targets}
        # For each target, the numbers of the rows that must not be lost.
        self.owed = {one.name: set() for one in targets}
        # A command may delete these rows. If it was killed, a later command does so.
        self.superseded = {one.name: set() for one in targets}
        # The targets for which this command has announced a removal, and those for which a command that has not finished has.
        self.announced, self.unfinished = set(), set()
        for self.project in runner.projects:
            (self.project / "in").mkdir(parents=True, exist_ok=True)
            for day in DAYS:
                self.deliver(day)

    def deliver(self, day=None):
        self.serial += 1
        self.write(self.project / f"in/{day or self.dice.choice(DAYS)}-{self.serial}.ndjson")

    def write(self, file):
        self.serial += 1
        file.write_text(json.dumps({"n": self.serial, "day": int(file.name[0])}) + "\n")

    def input_files(self):
        return sorted(self.project.glob("in/*"))

    def prune(self):
        self.dice.choice(self.input_files()).unlink()
        self.deliver()

    def correct(self):
        self.write(self.dice.choice(self.input_files()))

    def delete(self):
        self.runner.delete(self)

    def spawn(self, *words, **more):
        self.history.append(f"{self.project.name}: {words} {more}")
        settings = self.runner.settings | more
        return subprocess.Popen([PROGRAM, *words], cwd=self.project, env=settings, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def finish(self, process):
        printed = process.communicate(timeout=120)[0]
        self.history.append(f"{process.returncode}: {printed[-1500:]}")
        assert "panicked" not in printed, printed
        return process.returncode, printed

    def announce(self, file, flags, into):
        words = [word for word in flags if word.startswith("--set") or word == "--reset"]
        section = self.finish(self.spawn("plan", file, *words))[1].partition("\nremovals\n")[2].partition("\n\n")[0]
        if into.name in section:
            self.announced.add(into.name)
        # The manifest has one sink.
        for savepoint in (flag for flag in flags if flag.startswith("--from-savepoint")):
            if "are moved to the trash when it starts" in self.finish(self.spawn("plan", file, savepoint))[1]:
                self.announced.add(into.name)

    def start(self, file, into, *flags):
        """The user may follow the advice of a refusal."""
        self.announce(file, flags, into)
        code, printed = self.runner.start(self, file, flags)
        savepoint = printed.partition("run once with `--from-savepoint ")[2].partition("`")[0]
        advice = [f"--from-savepoint={savepoint}"] if savepoint else [flag for flag in ("--accept-state-loss", "--reset") if flag in printed]
        advice = [flag for flag in advice if flag not in flags]
        if code and advice and self.dice.random() < 0.7:
            return self.start(file, into, *flags, advice[0])
        if code:
            self.unfinished |= self.announced
        return code == 0

    def manifest(self, writer, steps, sink, files="*", **spec):
        steps = [*steps, {"compute": {"writer": f"'{writer}'"}}]
        spec |= {"mode": "job", "source": {"name": "in", "file": {"path": f"in/{files}.ndjson"}}, "steps": steps, "sink": {"name": "out", **sink}}
        document = {"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": self.name}, "spec": spec}
        (self.project / "job.yaml").write_text(json.dumps(document))
        return "job.yaml"

    def job(self, *flags):
        if self.dice.random() < 0.2:
            self.target_of[self.name] = self.dice.choice(self.targets)
        into = self.target_of[self.name]
        file = self.manifest("job", [{"filter": f"n > -{self.dice.randint(1, 2)}"}], into.sink, laterRuns="incremental")
        self.start(file, into, *flags)

    def reset(self):
        self.job("--reset")

    def roll_back(self):
        self.job(f"--from-savepoint=before-v{self.dice.randint(2, 3)}")

    def rebuild(self):
        into = self.dice.choice(self.targets)
        day = self.dice.choice(DAYS)
        existing = self.dice.choice([None, "replace", "replacePartitions" if into.has_partitions else "replace"])
        writer = f"{self.project.name} {self.name} {day}"
        flags = [f"--set=day={day}"]
        if into.sink.get("file", {}).get("path", "").startswith("/") and self.dice.random() < 0.5:
            file = f"{self.name}.sql"
            option = {None: "", "replace": ", OVERWRITE", "replacePartitions": ", OVERWRITE_OR_IGNORE"}[existing]
            query = f"SELECT *, '{writer}' AS writer FROM 'in/*.ndjson' WHERE day = ${{params.day}}"
            (self.project / file).write_text(f"COPY ({query}) TO '{into.sink['file']['path']}' (FORMAT json, PARTITION_BY (day){option})")
        elif existing:
            steps = [{"filter": "day = ${params.day}"}]
            file = self.manifest(writer, steps, into.having(existing=existing), laterRuns="rebuild", params={"day": {"type": "int64"}})
        else:
            flags = []
            file = self.manifest(writer, [], into.sink, f"{day}-*", laterRuns="rebuild")
        # A rebuild supersedes the partition that it is told to overwrite, and otherwise only its own result for the same day.
        # A result without rows supersedes nothing.
        if any(one.name.startswith(str(day)) for one in self.input_files()):
            is_superseded = (lambda row: row[1] == day) if existing == "replacePartitions" else (lambda row: row[2] == writer)
            self.superseded[into.name] |= set(filter(is_superseded, self.published[into.name]))
        self.start(file, into, *flags)

    def act(self):
        self.project = self.dice.choice(self.runner.projects[:1] * 4 + self.runner.projects)
        self.name = self.dice.choice(NAMES[:1] * 2 + NAMES)
        acts = [self.deliver, self.prune, self.prune, self.correct, self.reset, self.reset, self.roll_back, *[self.job] * 4, *[self.rebuild] * 5]
        act = self.delete if self.dice.random() < 0.05 else self.dice.choice(acts)
        self.history.append(f"== {act.__name__}")
        self.announced = set()
        act()

    def check(self):
        for one in self.targets:
            published = one.published()
            removed = self.published[one.name] - published
            self.published[one.name] = published
            if removed:
                assert one.name in self.announced | self.unfinished, f"{removed} left {one.name} unannounced:\n" + "\n".join(self.history)
                self.owed[one.name] -= {row[0] for row in removed & self.superseded[one.name]}
                self.superseded[one.name] -= removed
                lost = self.owed[one.name] - {row[0] for row in published | one.trashed()}
                assert not lost, f"{one.name} has lost {lost}:\n" + "\n".join(self.history)
            self.owed[one.name] |= {row[0] for row in published}


def cases():
    if count := int(os.environ.get("TRASH_SEEDS", 0)):
        return [(where, kind, seed) for seed in range(SEED, SEED + count) for kind in KINDS for where in ("run", "cluster")]
    return [*(("run", kind, SEED + number) for number, kind in enumerate(KINDS)), ("cluster", "folder", SEED)]


@pytest.mark.parametrize(("where", "kind", "seed"), cases())
def test_no_row_loses_its_only_copy(where, kind, seed, job, start_cluster, request, monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    targets = [target(kind, job.folder, request.getfixturevalue) for _ in range(2)]
    user = User(f"{where} {kind} {seed}", Local(job.folder) if where == "run" else Remote(start_cluster()), targets)
    for _ in range(ACTS):
        user.act()
        user.check()
    assert any(user.owed.values()), "nothing was published:\n" + "\n".join(user.history)
