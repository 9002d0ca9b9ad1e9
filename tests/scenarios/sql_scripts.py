"""Runs an SQL script in the current folder."""

import subprocess

from rigs import PROGRAM, Pipeline


def script(job: Pipeline, text: str, *flags: str, verb: str = "run") -> subprocess.CompletedProcess[str]:
    (job.folder / "report.sql").write_text(text)
    return subprocess.run([PROGRAM, verb, "report.sql", *flags], capture_output=True, text=True, timeout=600)
