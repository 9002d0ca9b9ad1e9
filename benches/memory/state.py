"""Resident memory and stored state of `aggregate`, `top` and `join`, with a release build:

    python3 benches/memory/state.py target/release/conveyorctl

`budget` runs jobs whose keys alone take ten times the memory budget. The budget is a quarter of the process's memory, which is
limited as by `ulimit -d`. `flat` runs streams whose keys never return, and compares the peaks of the second and the last tenth of their epochs.
"""

import argparse
import contextlib
import json
import os
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / "benches" / "compare"), str(ROOT / "tests" / "oracle" / "windows")]
from harness import machine, say, table  # noqa: E402
from workloads import HOLDING, STATELESS, Step, rows_written, windowed, workload  # noqa: E402

MIB = 1 << 20
KEY_BYTES = 100


@contextlib.contextmanager
def running(options: argparse.Namespace, manifest: str) -> Iterator[tuple[subprocess.Popen, Path]]:
    limit = 4 * options.budget * MIB
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "pipeline.yaml").write_text(manifest)
        command = [options.conveyorctl.resolve(), "run", "-q", "-o", "json", "--data-dir", "data", "--parallelism", "2", "pipeline.yaml"]
        with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE,
                              preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_DATA, (limit, limit))) as child:
            try:
                yield child, Path(folder, "data", "store", "pipelines", "default", "laws")
            finally:
                child.kill()


def job(options: argparse.Namespace, name: str, step: Step) -> list[str]:
    rows, began = 10 * options.budget * MIB // KEY_BYTES, time.monotonic()
    with running(options, workload(step, KEY_BYTES, {"rows": rows}, edition=2, mode="job")) as (child, _):
        assert child.stdout
        summary = child.stdout.read()
        _, status, usage = os.wait4(child.pid, 0)
    if status:
        sys.exit(f"{name}: conveyorctl exited with {os.waitstatus_to_exitcode(status)}")
    written = sum(node["thisRun"]["rowsOut"] for node in json.loads(summary)[0]["nodes"] if node["kind"] == "sink")
    if written != rows_written(name, rows):
        sys.exit(f"{name}: {written} rows written for {rows}")
    return [name, f"{rows:,}", f"{usage.ru_maxrss / 1024:.0f}", f"{time.monotonic() - began:.0f}"]


def stream(options: argparse.Namespace, name: str, step: Step) -> list[str]:
    manifest = workload(step, KEY_BYTES, {"rowsPerSecond": 10_000}, edition=2, mode="streaming", checkpoint={"interval": "10ms"})
    tenths: dict[int, list[tuple[int, int]]] = {}
    with running(options, manifest) as (child, store):
        epoch = 0
        while epoch < options.epochs:
            time.sleep(0.05)
            if child.poll() is not None:
                sys.exit(f"{name}: conveyorctl exited with {child.returncode}")
            # A clean-up may remove files while they are listed.
            with contextlib.suppress(FileNotFoundError):
                epoch = max((int(path.name.split("-")[0]) for path in store.glob("manifests/*.json")), default=0)
                resident = int(Path(f"/proc/{child.pid}/statm").read_text().split()[1]) * resource.getpagesize()
                stored = sum(path.stat().st_size for path in store.rglob("*.state"))
                tenths.setdefault(10 * epoch // options.epochs, []).append((resident, stored))
    return [name, *(f"{max(sample[figure] for sample in tenths[tenth]) / MIB:.1f}" for figure in (0, 1) for tenth in (1, 9))]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("conveyorctl", type=Path)
    parser.add_argument("--only", choices=["budget", "flat"])
    parser.add_argument("--steps", nargs="+", choices=["stateless", *HOLDING], help="all by default")
    parser.add_argument("--budget", type=int, default=256, help="MiB")
    parser.add_argument("--epochs", type=int, default=10_000)
    options = parser.parse_args()
    parts = {
        "budget": (job, {"stateless": STATELESS} | HOLDING, [f"budget of {options.budget} MiB", "keys", "peak resident MiB", "seconds"]),
        "flat": (stream, windowed(2000), [f"{options.epochs:,} epochs", "resident MiB, early", "late", "stored MiB, early", "late"]),
    }
    print(machine())
    for measure, steps, head in [parts[options.only]] if options.only else parts.values():
        rows = []
        for name, step in steps.items():
            if not options.steps or name in options.steps:
                rows.append(measure(options, name, step))
                say(" | ".join(rows[-1]))
        print("\n" + table(head, rows))


if __name__ == "__main__":
    main()
