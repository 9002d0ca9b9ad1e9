"""Writes manifests, and sends scripts to the program in `tests/src/bin/trials/scripted.rs`."""

import json
import subprocess
from typing import Any

TIMESTAMP = 'Timestamp(Microsecond, Some("UTC"))'


class Violation(Exception):
    """The engine did not do what is expected."""


def require(condition: object, message: str) -> None:
    if not condition:
        raise Violation(message)


def manifest(**spec: Any) -> str:
    text = "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {name: laws}\nspec:\n"
    for key, value in spec.items():
        items = "".join(f"\n    - {json.dumps(item)}" for item in value) if isinstance(value, list) else f" {json.dumps(value)}"
        text += f"  {key}:{items}\n"
    return text


def given(arrow_types: dict[str, str], splits: list[list[dict[str, Any]]]) -> dict[str, Any]:
    return {"columns": list(arrow_types.items()), "splits": ["\n".join(map(json.dumps, rows)) for rows in splits]}


class Engine:
    def __init__(self, program: str) -> None:
        self.program = program
        self.start()

    def start(self) -> None:
        self.process = subprocess.Popen([self.program, "scripted"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def ask(self, kind: str, **request: Any) -> dict[str, Any]:
        assert self.process.stdin and self.process.stdout
        print(json.dumps({kind: request}), file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        if not line:
            code = self.process.wait()
            self.start()
            raise Violation(f"the engine exited with {code}")
        outcome = json.loads(line)
        require("Ok" in outcome, outcome.get("Err"))
        return outcome["Ok"]
