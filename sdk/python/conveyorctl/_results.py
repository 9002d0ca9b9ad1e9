"""The counters and rows of a run."""

import copy
import html
import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pyarrow as pa

from . import _frames, _repair
from ._command import Command
from ._errors import InvalidError
from ._plan import DataOptions
from ._process import Events, Json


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


def _shown(pipeline: str) -> str:
    """Each load of frames runs under a name of its own, which only the target's ledger needs."""
    return re.sub(r"--load-[0-9a-f]{20}$", "", pipeline)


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
        self.pipeline: str = _shown(event["pipeline"])
        self.seconds: float = event["seconds"]
        self.epoch: int = event["epoch"]
        self.nodes = _nodes(event)

    def __repr__(self) -> str:
        return f"{self.pipeline}, {self.seconds:.1f} s: {_line(self.nodes)}"

    def _repr_html_(self) -> str:
        return _html(f"{self.pipeline}, {self.seconds:.1f} s", self.nodes)


class Result:
    """The end of a run. After a failure it has the last counters, which include rows that were not committed."""

    def __init__(self, events: Events, command: Command, only: str | None = None) -> None:
        self._events, self._command = events, command
        newest = {event["pipeline"]: event for event in events.of("progress") + events.of("summary")}
        self._summaries = [event for name, event in newest.items() if only in (None, name)]
        self.finished = bool(newest) and all(one.get("finished") for one in self._summaries)
        """All input was read and committed."""
        self.drained = any(one.get("drained") for one in self._summaries)
        self.seconds: float = max((one["seconds"] for one in self._summaries), default=0.0)
        self.warnings = events.diagnostics

    @property
    def pipelines(self) -> dict[str, Result]:
        """The result of each pipeline, by `namespace/name`, for manifests with several."""
        return {_shown(one["pipeline"]): Result(self._events, self._command, one["pipeline"]) for one in self._summaries}

    def _only(self) -> Json:
        if len(self._summaries) != 1:
            raise InvalidError(f"the run had {len(self._summaries)} pipelines", "argument", "choose one of `result.pipelines`")
        return self._summaries[0]

    def to_dict(self) -> Json:
        """The summary that `conveyorctl run -o json` prints."""
        return copy.deepcopy(self._only()) | {"pipeline": _shown(self._only()["pipeline"])}

    @property
    def nodes(self) -> dict[str, Node]:
        return _nodes(self.to_dict())

    def table(self, sink: str) -> pa.Table:
        """The committed rows of a sink that was named in `outputs`."""
        if sink not in self._command.outputs:
            raise InvalidError(f"`{sink}` is not among the outputs {list(self._command.outputs)}", "argument", f"run with `outputs=[{sink!r}]`")
        about, functions = next(event for event in self._events.of("columns") if event["sink"] == sink), self._command.servers.frames
        zones = self._command.zones | (functions.returned_zones if functions else {})
        table = _frames.read(self._command.outputs[sink], bytes.fromhex(about["arrow"]), zones, about["zone"])
        if self.finished and len(table) != self.nodes[about["node"]].rows_out:
            raise InvalidError(f"files of `{sink}` were removed from {self._command.folder}", "output-gone", "run the pipeline again")
        return table

    def dead_letters(self, where: str | None = None, limit: int | None = None, *, fields: bool = False) -> pa.Table:
        """The open dead letters, including those of earlier runs with this data directory. See `conveyorctl.dead_letters`."""
        command, pipeline = self._command, self._only()["pipeline"]
        return _repair.read(pipeline, command.data_flags, command.variables, command.cwd, where, limit, fields)

    def replay(
        self, where: str | None = None, *, correct: _repair.Correction | None = None, edited: _frames.Frame | str | Path | None = None, dry_run: bool = False
    ) -> _repair.Replayed:
        """`conveyorctl.replay` with the manifests and options of this run."""
        if self._command.has_frames:
            raise InvalidError("a run with `inputs` or `outputs` keeps nothing to replay into", "argument", "correct the frame or the steps, and run it again")
        options: Any = {name: value for name, value in self._command.options.items() if name in DataOptions.__optional_keys__}
        if len(self._summaries) == 1:
            options["namespace"], options["pipeline"] = self.to_dict()["pipeline"].split("/")
        return _repair.replay(self._command.manifests, where, correct=correct, edited=edited, dry_run=dry_run, **options)

    def _parts(self) -> list[tuple[str, dict[str, Node]]]:
        def how(one: Json) -> str:
            return "finished" if one.get("finished") else "drained" if one.get("drained") else "stopped"

        return [(f"{_shown(one['pipeline'])} {how(one)} in {one['seconds']:.2f} s", _nodes(one)) for one in self._summaries]

    def __repr__(self) -> str:
        return "\n".join(f"{title}: {_line(nodes)}" for title, nodes in self._parts())

    def _repr_html_(self) -> str:
        return "".join(_html(title, nodes) for title, nodes in self._parts())
