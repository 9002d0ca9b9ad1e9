"""What people and programs rely on, as lines of text: commands, flags, variables, settings of manifests, REST, metrics, JSON output.

Arguments: conveyorctl, and `list`, which prints what it has, or `check`, which compares it with the lists of the previous release.
Those are in that release's folder, compressed with `xz`. `surface.txt` is what its conveyorctl has, and `json-output.txt` was a part of its tests.
"""

import json
import lzma
import pathlib
import re
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator, Set
from typing import Any

from small import HTTP, PLACE, Cluster

HERE = pathlib.Path(__file__).parent
PREVIOUS = HERE / "level-6"
# Time in which all metrics have shown themselves.
SHOWN_WITHIN = 20

SHOWN = """\
apiVersion: etl.router/v1
kind: Pipeline
metadata: {{name: {mode}}}
spec:
  mode: {mode}
  placement: {{spread: true}}
  checkpoint: {{interval: 100ms}}
  source:
    name: in
    file: {{path: 'in*.ndjson'}}
    schema: {{id: int64, at: timestamp}}
    eventTime: {{column: at}}
  steps:
    - validate: {{rules: {{positive: id > 0}}}}
    - dedupe: {{key: [id], within: 1h, eventTime: at}}
  sink: {{name: out, file: {{path: 'out/{mode}', format: ndjson}}}}
  dlq: {{maxRatio: 1.0}}
"""


def released(name: str) -> list[str]:
    """The lines of the previous release's list of this name."""
    return lzma.decompress((PREVIOUS / f"{name}.xz").read_bytes()).decode().splitlines()


def ask(program: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([program, *arguments], capture_output=True, text=True)


def options(name: str, told: str) -> Iterator[str]:
    """`flag …: --name` and `variable …: NAME` of a command, as its help tells them."""
    for flags in re.findall(r"^ {2,6}(-\S.*?)(?:  |\[env|$)", told, re.M):
        for flag in re.findall(r"(?<![\w-])--?[a-z][a-z-]*", flags):
            yield f"flag {name}: {flag}"
    for variable in re.findall(r"\[env: ([A-Z_]+)", told):
        yield f"variable {name}: {variable}"


def commands(program: str, command: tuple[str, ...] = ()) -> Iterator[str]:
    """The same and `command …` for all commands of the help."""
    told = ask(program, *command, "--help").stdout
    yield from options(" ".join(command) or "conveyorctl", told)
    # Since 0.2.0 the commands are under several headings.
    for word in re.findall(r"^  (\w[\w-]*)  ", told, re.M) if "<COMMAND>" in told else []:
        if word != "help":
            yield f"command {' '.join([*command, word])}"
            yield from commands(program, (*command, word))


def is_taken(program: str, line: str) -> bool:
    """Whether a command, flag or variable is known, listed in the help or not."""
    kind, rest = line.split(" ", 1)
    command, _, what = rest.partition(": ")
    words = [word for word in command.split(" ") if word != "conveyorctl"]
    # What stands before `--help` has to be known; its value may be missing.
    answer = ask(program, *words, *([what] if kind == "flag" else []), "--help")
    if "unexpected argument" in answer.stderr or "unrecognized subcommand" in answer.stderr:
        return False
    return kind != "variable" or what in answer.stdout


class Forms:
    """Documents in JSON Schema as lines: each value's way and type."""

    refs: list[str]

    def __init__(self, document: dict[str, Any]) -> None:
        self.document, self.refs = document, []

    def value(self, way: str, form: object) -> Iterator[str]:
        if not isinstance(form, dict):
            return
        if (name := form.get("$ref")) and name not in self.refs:
            self.refs.append(name)
            found = self.document
            for key in name.removeprefix("#/").split("/"):
                found = found[key]
            yield from self.value(way, found)
            self.refs.pop()
        types = form.get("type", [])
        for kind in [types] if isinstance(types, str) else types:
            yield f"{way} is {kind}"
        for word in form.get("enum", []) + ([form["const"]] if "const" in form else []):
            yield f"{way} = {json.dumps(word)}"
        for one in form.get("oneOf", []) + form.get("anyOf", []) + form.get("allOf", []):
            yield from self.value(way, one)
        if "then" in form:
            # What a manifest of this kind has.
            [kind, *_] = form["if"]["properties"]["kind"]["enum"]
            yield from self.value(f"{way}{kind}", form["then"])
        for key, one in form.get("properties", {}).items():
            yield from self.value(f"{way}.{key}", one)
        if " takes " in way:
            for key in form.get("required", []):
                yield f"needed {way}.{key}"
        yield from self.value(f"{way}[]", form.get("items"))
        yield from self.value(f"{way}.*", form.get("additionalProperties"))


def rest(document: dict[str, Any]) -> Iterator[str]:
    """Routes, what they take and what they answer; `needed …` is what a request must have."""
    forms = Forms(document)
    for path, methods in document["paths"].items():
        for method, what in methods.items():
            route = f"rest {method.upper()} {path}"
            yield route
            for parameter in what.get("parameters", []):
                yield f"{route} ?{parameter['name']}"
                if parameter.get("required"):
                    yield f"needed {route} ?{parameter['name']}"
            for kind, body in what.get("requestBody", {}).get("content", {}).items():
                yield from forms.value(f"{route} takes {kind} ", body.get("schema"))
            for status, answer in what["responses"].items():
                yield f"{route} answers {status}"
                # Refusals are alike everywhere.
                for kind, body in answer.get("content", {}).items() if status < "300" else []:
                    yield from forms.value(f"{route} answers {status} {kind} ", body.get("schema"))


def page(address: str, path: str) -> str:
    return urllib.request.urlopen(f"http://{address}:{HTTP}{path}").read().decode()


def metrics(process: str, text: str) -> Iterator[str]:
    for name, labels in re.findall(r"^(\w+)(?:\{(.*)\})? ", text, re.M):
        yield f"metric {process} {name}"
        for label in re.findall(r'(\w+)="', labels):
            yield f"metric {process} {name} {label}"


def of_a_cluster(program: str, wanted: Set[str]) -> Iterator[str]:
    with Cluster(program) as cluster:
        (PLACE / "in.ndjson").write_text('{"id":1,"at":"2026-01-02T03:04:05Z"}\n{"id":-1,"at":"2026-01-02T03:04:06Z"}\n')
        for mode in ("job", "streaming"):
            (PLACE / f"{mode}.yaml").write_text(SHOWN.format(mode=mode))
            cluster.run("apply", "-f", f"{mode}.yaml")
        yield from rest(json.loads(page("127.77.0.1", "/openapi.json")))
        # Some have a value only while rows arrive.
        seen: set[str]
        seen, end = set(), time.monotonic() + SHOWN_WITHIN
        while time.monotonic() < end and not (wanted and wanted <= seen):
            for n in (1, 2):
                seen |= {*metrics("router", page(f"127.77.0.{n}", "/metrics")), *metrics("sidecar", page(f"127.77.1.{n}", "/metrics"))}
            now = time.monotonic_ns()
            (PLACE / "next").write_text(json.dumps({"id": now, "at": "2026-01-02T03:04:07Z"}) + "\n")
            (PLACE / "next").rename(PLACE / f"in-{now}.ndjson")
            time.sleep(0.1)
        yield from seen


def documents(program: str, wanted: Set[str] = frozenset()) -> Iterator[str]:
    schema = json.loads(ask(program, "schema").stdout)
    yield from Forms(schema).value("manifest ", schema)
    yield from of_a_cluster(program, wanted)


def check(program: str) -> None:
    before = released("surface.txt")
    now, gone = set(documents(program, {line for line in before if line.startswith("metric ")})), []
    for line in ["command", *before]:
        kind, *command = line.split(" ")
        if kind == "command":
            now |= set(options(" ".join(command) or "conveyorctl", ask(program, *command, "--help").stdout))
    for line in before:
        kind = line.split(" ")[0]
        # The help need not list all that is taken.
        holds = line in now or kind == "needed" or kind in ("command", "flag", "variable") and is_taken(program, line)
        if not holds:
            gone.append(line)
    # A request of a release has to be enough for its routes.
    known = set(before)
    for line in sorted(now - known):
        if line.startswith("needed ") and " ".join(line.split(" ")[1:4]) in known:
            gone.append(f"more is {line}")
    # The second list is compared with what is printed by the test `json_output`.
    printed = set((HERE.parent / "json-output.txt").read_text().splitlines())
    output = released("json-output.txt")
    gone += [f"JSON output: {line}" for line in output if line not in printed]
    if gone:
        sys.exit("\n".join([*gone, f"{len(gone)} lines of the previous release do not hold"]))
    if is_taken(program, "flag run: --no-such-flag") or is_taken(program, "command no-such-command"):
        sys.exit("anything is taken")
    print(len(before) + len(output), "lines hold")


def main() -> None:
    program, what = sys.argv[1:]
    if what == "check":
        return check(program)
    print("\n".join(sorted({*commands(program), *documents(program)})))


main()
