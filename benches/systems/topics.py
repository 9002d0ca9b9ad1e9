"""Time and memory of a copy of 100 and of 1,000 topics. Arguments: CONVEYORCTL, and the address of an empty broker."""

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path


def run(folder: Path, name: str, source: str, sink: str) -> str:
    spec = f"{{edition: 2, mode: job, source: {{name: in, {source}}}, sink: {{name: out, {sink}}}}}"
    (folder / "job.yaml").write_text(f"apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: {name}}}\nspec: {spec}\n")
    began = time.monotonic()
    process = subprocess.Popen([Path(sys.argv[1]).resolve(), "run", "job.yaml"], cwd=folder)
    _, status, usage = os.wait4(process.pid, 0)
    assert status == 0
    return f"{time.monotonic() - began:.1f} s, {usage.ru_utime + usage.ru_stime:.2f} s of CPU, {usage.ru_maxrss >> 10} MiB"


for count in (100, 1000):
    with tempfile.TemporaryDirectory() as path:
        folder, brokers = Path(path), f"brokers: ['{sys.argv[2]}']"
        (folder / "rows.csv").write_text("t,n\n" + "".join(f"{n % count},{n}\n" for n in range(count * 100)))
        run(folder, "fill", "file: {path: rows.csv}", f"kafka: {{{brokers}, topic: 'of{count}.{{t}}'}}")
        kafka = f"kafka: {{{brokers}, format: record"
        used = run(folder, f"copy{count}", f"{kafka}, topics: [of{count}.*]}}", f"{kafka}, topic: 'copy.{{_topic}}'}}")
        print(f"{count} topics: {used}", flush=True)
