"""`run` and `apply` give the same refusals and warnings for the same edit."""

import json
import re
import subprocess

from rigs import PROGRAM, numbered

WARNINGS = {
    "earlier rows": "the output for those rows stays as it is",
    "rows stay": "are written again next to them",
    "corrections": "without their corrections",
}
DEDUPE = {"name": "once", "dedupe": {"key": ["n"]}}
CHECK = {"name": "check", "validate": {"rules": {"small": "n < 9"}}}
FILTER = {"name": "some", "filter": "n > 2"}

# What has run, the edit, the flags, and the refusal or the warnings.
EDITS = {
    "unchanged": ({}, {}, [], set()),
    "new-filter": ({}, {"steps": [FILTER]}, [], {"earlier rows"}),
    "lost-state": ({"steps": [DEDUPE]}, {"steps": [DEDUPE | {"dedupe": {"key": ["m"]}}]}, [], "state-would-be-lost"),
    "accepted-loss": ({"steps": [DEDUPE]}, {"steps": []}, ["--accept-state-loss"], {"earlier rows"}),
    "kept-rows": ({"onReset": "keep"}, {}, ["--reset"], {"rows stay"}),
    "replaced-rows": ({}, {}, ["--reset"], set()),
    "gone-input": ({}, {}, ["--reset"], "reset-loses-rows"),
    "corrected": ({"steps": [CHECK]}, {}, ["--reset", "--accept-state-loss"], {"corrections"}),
    "renamed": ({}, {}, [], "rows-again"),
    "renamed-reset": ({}, {}, ["--reset"], "rows-again"),
}


class Side:
    """Starts pipelines with one of the two commands. Each case has a folder of its own."""

    def __init__(self, folder, command, environment):
        self.folder, self.command, self.environment = folder, command, environment

    def ctl(self, *words):
        return subprocess.run([PROGRAM, *words], cwd=self.folder, env=self.environment, capture_output=True, text=True, timeout=180, check=False)

    def start(self, name, spec, *flags):
        document = {"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": name}, "spec": spec}
        (self.folder / "p.yaml").write_text(json.dumps(document))
        return self.ctl(*self.command, "-f", "p.yaml", *flags)

    def outcome(self, case):
        before, edit, flags, _ = EDITS[case]
        inputs = self.folder / case / "in"
        inputs.mkdir(parents=True)
        for part in 0, 1:
            rows = [row | {"m": 1} for row in numbered(5 * part, 5 * part + 5)]
            (inputs / f"{part}.ndjson").write_text("".join(json.dumps(row) + "\n" for row in rows))
        sink = {"name": "out", "file": {"path": f"{self.folder / case}/out/", "format": "ndjson"}}
        spec = {"mode": "job", "source": {"name": "in", "file": {"path": f"{inputs}/*.ndjson"}}, "sink": sink, "dlq": {"maxRatio": 1}, **before}
        first = self.start(case, spec)
        assert first.returncode == 0, first.stderr
        if case == "gone-input":
            (inputs / "0.ndjson").unlink()
        if case == "corrected":
            replay = self.ctl("dlq", "replay", "-f", "p.yaml", "--correct", "n = -1")
            assert replay.returncode == 0, replay.stderr
        second = self.start(f"{case}-2" if case.startswith("renamed") else case, spec | edit, *flags)
        printed = second.stdout + second.stderr
        if second.returncode:
            return " ".join(re.findall(r"\[([a-z]+(?:-[a-z]+)+)\]", printed)[-1:]), printed
        return {name for name, words in WARNINGS.items() if words in printed}, printed


def test_each_edit_has_one_outcome(job, start_cluster, tmp_path):
    (tmp_path / "alone").mkdir()
    sides = [Side(tmp_path / "alone", ["run"], None), Side(job.folder, ["apply", "--wait", "2m"], start_cluster().settings)]
    wrong = []
    for case, (*_, expected) in EDITS.items():
        for side in sides:
            found, printed = side.outcome(case)
            if found != expected:
                wrong.append(f"{case} under {side.command[0]}: {found} instead of {expected}\n{printed}")
    assert not wrong, "\n".join(wrong)
