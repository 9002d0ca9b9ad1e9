#!/usr/bin/env python3
"""Follows logs under the real logrotate, with random options, stops and kills, and compares the output with the lines written.

    tests/sequences/logs.py target/debug/conveyorctl --seeds 300 --from 0

A seed passes if the output is equal, or if the run stopped with an error, no wrong row, and all missing lines still in the logs.
The folder of a failed seed is kept. A seed fixes the steps, but not how they interleave with the program's scans.
"""

import argparse
import bz2
import gzip
import json
import lzma
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

EQUAL, STOPPED, WRONG = "equal", "stopped with the data intact", "wrong"
POLL_SECONDS = 0.05
PATIENCE_SECONDS = 90
DECODERS: dict[str, Callable[[bytes], bytes]] = {".gz": gzip.decompress, ".xz": lzma.decompress, ".bz2": bz2.decompress}


class Stopped(Exception):
    """The program has ended with an error."""


class Wrong(Exception):
    """The program has broken its promise."""


class Sequence:
    """The logs, the rotation and the pipeline of one seed."""

    def __init__(self, program: Path, logrotate: Path, folder: Path, seed: int) -> None:
        self.program, self.logrotate, self.folder = program, logrotate, folder
        self.random = random.Random(seed)
        choose = self.random.choice
        self.logs = [folder / "logs" / name for name in ["app.log", "app-2.log", "db.log"][: choose([1, 1, 2, 3])]]
        self.method = choose(["create", "create", "nocreate", "copytruncate", "copytruncate", "copy"])
        self.keep = choose([2, 4, 50])
        self.options = [self.method, f"rotate {self.keep}", "missingok", choose(["ifempty", "notifempty"])]
        self.options += choose([[], ["compress"], ["compress", "delaycompress"]]) + choose([[], [], ["start 0"], ["dateext"]])
        packer, extension = [("gzip", ".gz"), ("xz", ".xz"), ("bzip2", ".bz2")][seed % 3]
        self.options += [f"compresscmd {shutil.which(packer) or packer}", f"compressext {extension}"]
        self.paths = choose([["logs"], ["logs/*.log*", "logs/old/*"], ["logs/*.log"], [f"logs/{log.name}" for log in self.logs]])
        if not self.paths[0].endswith(".log"):
            # The manual requires these names to be in the path, and excludes `copy` with `extension`.
            self.options += choose([[], ["olddir old"], [] if self.method == "copy" else ["extension .log"]])
        self.banner = [f"setting {n} has its default value" for n in range(choose([0, 2, 40]))]
        self.written: Counter[str] = Counter()
        self.output: Counter[str] = Counter()
        self.published: set[Path] = set()
        self.rotations = self.unread_rotations = 0
        self.process: subprocess.Popen[bytes] | None = None
        self.steps: list[str] = []

    def text(self, first: list[str]) -> str:
        """New lines, all of the same length and with the same ending."""
        lines = first + [f"{self.written.total() + n:06} {'.' * 70}" for n in range(self.random.choice([1, 5, 5, 60]))]
        self.written.update(lines)
        return "".join(line + "\n" for line in lines)

    def write(self, log: Path) -> None:
        with log.open("ab", buffering=0) as file:
            text = self.text([] if file.tell() else self.banner).encode()
            file.write(text[:-9])
            time.sleep(self.random.choice([0, 0, POLL_SECONDS]))
            file.write(text[-9:])

    def rotate(self) -> None:
        if self.unread_rotations >= self.keep - 1:
            # Otherwise logrotate itself would delete unread lines.
            self.catch_up()
        self.rotations += 1
        self.unread_rotations += 1
        options = [*self.options, f"dateformat -%Y%m%d{self.rotations:02}"]
        if self.random.random() < 0.3:
            options += ["postrotate", f"sleep {POLL_SECONDS * 2}", "endscript"]
        config = self.folder / "logrotate.conf"
        config.write_text("\n".join([*(f'"{log}"' for log in self.logs), "{", *options, "}", ""]))
        config.chmod(0o644)
        log = self.random.choice(self.logs)
        stays = "create" in self.method and ("compress" not in options or "delaycompress" in options)
        is_late = stays and log.exists() and self.random.random() < 0.4
        libraries = ":".join(map(str, self.logrotate.glob("usr/lib/*-linux-*")))
        command = [f"{self.logrotate}/logrotate", "--force", f"--state={self.folder}/logrotate.state", str(config)]
        with open(log if is_late else os.devnull, "a") as old:
            subprocess.run(command, check=True, env={**os.environ, "LD_LIBRARY_PATH": libraries})
            if is_late:
                self.steps.append("late lines")
                time.sleep(self.random.choice([0, POLL_SECONDS * 3]))
                old.write(self.text([]))

    def start(self) -> subprocess.Popen[bytes]:
        if not self.process:
            with (self.folder / "messages").open("a") as messages:
                command = [str(self.program), "run", "p.yaml", "--no-color"]
                self.process = subprocess.Popen(command, cwd=self.folder, stdin=subprocess.DEVNULL, stdout=messages, stderr=messages)
        return self.process

    def stop(self, how: signal.Signals) -> None:
        if self.process:
            self.process.send_signal(how)
            code = self.process.wait(PATIENCE_SECONDS)
            self.process = None
            if code not in (0, -how):
                raise Stopped(code)

    def missing(self) -> Counter[str]:
        """The lines that are not in the output yet."""
        for path in set(self.folder.glob("out/*.ndjson")) - self.published:
            self.published.add(path)
            self.output.update(json.loads(row)["line"] for row in path.read_text().splitlines())
        if extra := self.output - self.written:
            raise Wrong(f"{extra.total()} rows too many, such as {min(extra)!r}")
        return self.written - self.output

    def catch_up(self) -> None:
        process, deadline = self.start(), time.monotonic() + PATIENCE_SECONDS
        while missing := self.missing():
            if process.poll():
                raise Stopped(process.returncode)
            if process.returncode == 0 or time.monotonic() > deadline:
                raise Wrong(f"{missing.total()} lines are lost, such as {min(missing)!r}")
            time.sleep(POLL_SECONDS)
        self.unread_rotations = 0

    def play(self) -> None:
        for name in ("logs", "logs/old"):
            (self.folder / name).mkdir(0o755)
        source = {"paths": self.paths, "format": "lines", "follow": True, "pollInterval": f"{POLL_SECONDS * 1000:.0f}ms"}
        spec = {
            "mode": "streaming",
            "parallelism": self.random.choice([1, 2]),
            "checkpoint": {"interval": "200ms"},
            "source": {"name": "logs", "file": source},
            "sink": {"name": "out", "file": {"path": "out", "format": "ndjson"}},
        }
        manifest = {"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": "logs"}, "spec": spec}
        (self.folder / "p.yaml").write_text(json.dumps(manifest))
        for log in self.logs:
            self.write(log)
        self.catch_up()
        for step in self.random.choices(["write", "rotate", "wait", "catch up", "stop", "kill"], [9, 6, 2, 3, 1, 1], k=30):
            self.steps.append(step)
            match step:
                case "write":
                    self.write(self.random.choice(self.logs))
                case "rotate":
                    self.rotate()
                case "wait":
                    time.sleep(self.random.random() * POLL_SECONDS * 6)
                case "catch up":
                    self.catch_up()
                case _:
                    self.stop(signal.SIGINT if step == "stop" else signal.SIGKILL)
        # A file may wait for ten polls before it is read, so doubled rows can come that late.
        for pause in (0, POLL_SECONDS * 12):
            time.sleep(pause)
            self.write(self.logs[0])
            self.catch_up()
        self.stop(signal.SIGINT)

    def outcome(self) -> str:
        try:
            self.play()
        except Stopped as stop:
            kept: Counter[str] = Counter()
            for path in self.folder.glob("logs/**/*.log*"):
                data = path.read_bytes()
                kept.update(DECODERS.get(path.suffix, bytes)(data).decode().splitlines())
            if stop.args[0] not in (1, 2, 3) or self.missing() - kept:
                raise Wrong(f"exit code {stop}: a crash, or lines are lost") from stop
            print((self.folder / "messages").read_text()[-500:])
            return STOPPED
        finally:
            if self.process:
                self.process.kill()
                self.process.wait()
        return WRONG if self.missing() else EQUAL


def main() -> int:
    # A shell's background job ignores SIGINT, and the program would inherit that until it has its own handler.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path, help="conveyorctl")
    parser.add_argument("--seeds", type=int, default=3, help="how many seeds to run")
    parser.add_argument("--from", dest="first", type=int, default=0, help="the first seed")
    arguments = parser.parse_args()
    services = Path(__file__).resolve().parent.parent / "services"
    logrotate = Path(subprocess.check_output([str(services), "programs", "logrotate"], text=True).strip())
    outcomes = dict.fromkeys([EQUAL, STOPPED, WRONG], 0)
    for seed in range(arguments.first, arguments.first + arguments.seeds):
        folder = Path(tempfile.mkdtemp(prefix=f"logs-{seed}-"))
        sequence = Sequence(arguments.program.resolve(), logrotate, folder, seed)
        try:
            outcome = sequence.outcome()
            shutil.rmtree(folder)
        except (Wrong, subprocess.TimeoutExpired) as wrong:
            outcome = WRONG
            print(f"{wrong}, in {folder}, after: {', '.join(sequence.steps)}")
        outcomes[outcome] += 1
        print(f"seed {seed}: {outcome} ({sequence.paths[0]}; {', '.join(sequence.options)})", flush=True)
    print(", ".join(f"{outcome}: {count}" for outcome, count in outcomes.items()))
    return int(outcomes[WRONG] > 0)


if __name__ == "__main__":
    sys.exit(main())
