"""The counters and rows of a run."""

import copy
import html
import json
import os
import shutil
import tempfile
import weakref
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import pyarrow as pa

from . import _frames
from ._errors import InvalidError
from ._process import Events, Json, call, flags

_LETTER_TEXTS = "pipeline_id operator_id operator_name source split code message column_name raw row_json".split()
_LETTER_NUMBERS = "position row_index plan_version epoch attempts".split()


@dataclass(frozen=True)
class Node:
    """What a source, stage or sink has done in this run."""

    name: str
    kind: str
    rows_in: int
    rows_out: int
    filtered: int
    dead_letters: int
    bytes: int
    fraction_read: float | None = None
    """While a source runs, if it knows its size."""
    waits_for: str | None = None


def _nodes(event: Json) -> dict[str, Node]:
    def node(of: Json) -> Node:
        c, total = of["thisRun"], of.get("bytesTotal")
        fraction = (of["bytesRead"] or 0) / total if total else None
        return Node(of["name"], of["kind"], c["rowsIn"], c["rowsOut"], c["filtered"], c["deadLetters"], c["bytes"], fraction, of.get("waitsFor"))

    return {of["name"]: node(of) for of in event["nodes"]}


def _html(caption: str, nodes: Mapping[str, Node]) -> str:
    rows = ["".join(f"<th>{title}</th>" for title in ("node", "kind", "rows in", "rows out", "filtered", "dead letters", ""))]
    for n in nodes.values():
        cells = [html.escape(n.name), n.kind, *(f"{count:,}" for count in (n.rows_in, n.rows_out, n.filtered, n.dead_letters))]
        bar = "" if n.fraction_read is None else f'<progress value="{n.fraction_read:.3f}"></progress>'
        rows.append("".join(f"<td>{cell}</td>" for cell in [*cells, bar + html.escape(n.waits_for or "")]))
    return f"<table><caption>{html.escape(caption)}</caption>{''.join(f'<tr>{row}</tr>' for row in rows)}</table>"


def _line(nodes: Mapping[str, Node]) -> str:
    read = sum(n.rows_in for n in nodes.values() if n.kind == "source")
    written = sum(n.rows_out for n in nodes.values() if n.kind == "sink")
    waits = "".join(f"; {n.name} waits: {n.waits_for}" for n in nodes.values() if n.waits_for)
    return f"{read:,} rows read, {written:,} written, {sum(n.dead_letters for n in nodes.values()):,} dead letters{waits}"


class Progress:
    """The counters of a running pipeline. Rows after the checkpoint `epoch` are not committed yet."""

    def __init__(self, event: Json) -> None:
        self.pipeline: str = event["pipeline"]
        self.seconds: float = event["seconds"]
        self.epoch: int = event["epoch"]
        self.nodes = _nodes(event)

    def __repr__(self) -> str:
        return f"{self.pipeline}, {self.seconds:.1f} s: {_line(self.nodes)}"

    def _repr_html_(self) -> str:
        return _html(f"{self.pipeline}, {self.seconds:.1f} s", self.nodes)


def letters_table(letters: Sequence[Json]) -> pa.Table:
    fields = [*((name, pa.string()) for name in _LETTER_TEXTS), *((name, pa.int64()) for name in _LETTER_NUMBERS)]
    times = pa.array([letter["failed_at"] for letter in letters], pa.string()).cast(pa.timestamp("us", "UTC"))
    return pa.Table.from_pylist(letters, pa.schema(fields)).append_column("failed_at", times)


@dataclass
class RunFiles:
    """A temporary folder that lasts as long as this object, and where the run keeps its rows."""

    folder: Path = field(default_factory=lambda: Path(tempfile.mkdtemp(prefix="conveyor-")))
    outputs: dict[str, Path] = field(default_factory=dict)
    zones: dict[str, str] = field(default_factory=dict)
    data_flags: Sequence[str] = ()
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    cwd: str = field(default_factory=os.getcwd)

    def __post_init__(self) -> None:
        weakref.finalize(self, _remove, self.folder, os.getpid())


def _remove(folder: Path, owner: int) -> None:
    # A forked process must leave it to its parent.
    if os.getpid() == owner:
        shutil.rmtree(folder, ignore_errors=True)


class Result:
    """The end of a run. After a failure it has the last counters, which include rows that were not committed."""

    def __init__(self, events: Events, files: RunFiles, only: str | None = None) -> None:
        self._events, self._files = events, files
        newest = {event["pipeline"]: event for event in events.of("progress") + events.of("summary")}
        self._summaries = [event for name, event in newest.items() if only in (None, name)]
        self.finished = bool(newest) and all(one.get("finished") for one in self._summaries)
        """All input was read and committed."""
        self.drained = any(one.get("drained") for one in self._summaries)
        self.seconds: float = max((one["seconds"] for one in self._summaries), default=0.0)
        self.warnings = events.diagnostics

    @property
    def pipelines(self) -> dict[str, "Result"]:
        """The result of each pipeline, by `namespace/name`, for manifests with several."""
        return {one["pipeline"]: Result(self._events, self._files, one["pipeline"]) for one in self._summaries}

    def to_dict(self) -> Json:
        """The summary that `conveyorctl run -o json` prints."""
        if len(self._summaries) != 1:
            raise InvalidError(f"the run had {len(self._summaries)} pipelines", "argument", "choose one of `result.pipelines`")
        return copy.deepcopy(self._summaries[0])

    @property
    def nodes(self) -> dict[str, Node]:
        return _nodes(self.to_dict())

    def table(self, sink: str) -> pa.Table:
        """The committed rows of a sink that was named in `outputs`."""
        if sink not in self._files.outputs:
            raise InvalidError(f"`{sink}` is not among the outputs {list(self._files.outputs)}", "argument", f"run with `outputs=[{sink!r}]`")
        empty = next(event["arrow"] for event in self._events.of("columns") if event["sink"] == sink)
        table = _frames.read(self._files.outputs[sink], bytes.fromhex(empty), self._files.zones)
        if self.finished and len(table) != self.nodes[sink].rows_out:
            raise InvalidError(f"files of `{sink}` were removed from {self._files.folder}", "output-gone", "run the pipeline again")
        return table

    def dead_letters(self, where: str | None = None, limit: int | None = None) -> pa.Table:
        """The open dead letters, including those of earlier runs with this data directory. `where` is SQL."""
        namespace, name = self.to_dict()["pipeline"].split("/")
        chosen = flags(pipeline=name, namespace=namespace, where=where, limit=limit, output="json")
        files = self._files
        return letters_table(json.loads(call(["dlq", "show", *chosen, *files.data_flags], files.variables, files.cwd)[0]))

    def _parts(self) -> list[tuple[str, dict[str, Node]]]:
        def how(one: Json) -> str:
            return "finished" if one.get("finished") else "drained" if one.get("drained") else "stopped"

        return [(f"{one['pipeline']} {how(one)} in {one['seconds']:.2f} s", _nodes(one)) for one in self._summaries]

    def __repr__(self) -> str:
        return "\n".join(f"{title}: {_line(nodes)}" for title, nodes in self._parts())

    def _repr_html_(self) -> str:
        return "".join(_html(title, nodes) for title, nodes in self._parts())
