"""Turns manifests, frames and options into the flags of `run`, `plan` or `dlq replay`."""

import os
import shutil
import tempfile
import weakref
from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pyarrow as pa

from . import _categories, _frames, _pandas
from ._errors import InvalidError
from ._functions import Servers
from ._manifest import Manifest, Manifests, listed, prepare
from ._process import Json, flags
from ._stream import Stream, can_stream

SAMPLE_ROWS = 10_000


class Command:
    """Its temporary folder lasts as long as it does. Functions of this process are served until `stack` is closed."""

    def __init__(self, manifests: Manifests, options: Mapping[str, Any], stack: ExitStack, *, may_stream: bool = False, keeps_progress: bool = True) -> None:
        self.folder, self.cwd = Path(tempfile.mkdtemp(prefix="conveyor-")), os.getcwd()
        weakref.finalize(self, _remove, self.folder, os.getpid())
        rest = {name: value for name, value in options.items() if value is not None}
        inputs, outputs = rest.pop("inputs", {}), rest.pop("outputs", ())
        self.manifests, self.options = manifests, dict(rest)
        if not isinstance(inputs, Mapping):
            raise InvalidError(f"`inputs` is a {type(inputs).__name__}", "argument", "name the source, as in `inputs={'orders': frame}`")
        self.outputs = {name: self.folder / f"output-{number}" for number, name in enumerate([outputs] if isinstance(outputs, str) else outputs)}
        self.has_frames = bool(inputs or self.outputs) or not keeps_progress
        self.zones: dict[str, str] = {}
        self.stream: Stream | None = None
        if self.has_frames:
            if kept := [name for name in ("data_dir", "store", "reset", "restored") if rest.get(name)]:
                raise InvalidError(f"`{kept[0]}` has no effect on a run with `inputs` or `outputs`, which keeps no progress", "argument", "leave it out")
            # One subtask keeps the order of the rows.
            rest = {"parallelism": 1, **rest, "frame_out": self.outputs, "data_dir": self.folder / "data", "store": self.folder / "store"}
        data = data_dir(rest.pop("data_dir", None))
        self.data_flags = flags(data_dir=data, store=rest.pop("store", None), store_settings=rest.pop("store_settings", None))
        self.servers = Servers(stack, self.folder / "samples", self.folder if self.has_frames or rest.get("dry_run") else Path(data))
        files, variables = prepare(manifests, self.folder, self.servers, [*inputs, *self.outputs])
        self.variables: dict[str, str] = variables | dict(rest.pop("env", {}))
        if inputs:
            # Code in this process could change a frame while it is streamed.
            rest |= self._write(listed(manifests), dict(inputs), stack, may_stream and rest["parallelism"] == 1 and not self.servers.variables)
        self.words = [*files, *self.data_flags, *flags(**rest)]

    def _write(self, manifests: Sequence[object], inputs: dict[str, Any], stack: ExitStack, may_stream: bool) -> Json:
        built, more = [one for one in manifests if isinstance(one, Manifest)], {}
        paths = {name: self.folder / f"input-{id(frame)}.arrow" for name, frame in inputs.items()}
        for spec in (one._spec for one in built):
            _categories.check_steps(spec, inputs)
            inputs = {name: _pandas.with_named_index(frame) for name, frame in inputs.items()}
            inputs |= {name: _pandas.with_row_labels(frame, spec) for name, frame in inputs.items() if len(inputs) == 1}
        firsts: dict[Path, pa.RecordBatch] = {}
        if may_stream and (candidates := [name for name, path in paths.items() if list(paths.values()).count(path) == 1 and can_stream(inputs[name])]):
            more["frame_rows"], name = max((len(inputs[name]), name) for name in candidates)
            self.stream = Stream(name, inputs[name])
            stack.enter_context(self.stream.stdin)
            # `--frame-rows` refers to the last input.
            paths[name] = paths.pop(name)
            _frames.write(name, self.stream.first[:0], paths[name])
            firsts[paths[name]] = self.stream.first
        for name, path in paths.items():
            stack.callback(path.unlink, missing_ok=True)
            # A stream that is given twice can be read only once.
            if path not in firsts:
                firsts[path] = _frames.write(name, inputs[name], path)
            self.zones |= zones_of(firsts[path].schema)
            if len(built) < len(manifests) or self.servers.has_functions:
                self._write_sample(name, inputs[name], firsts[path][:SAMPLE_ROWS])
        renamed = {name: own for one in built for name, own in one._lookups().items()}
        return {**more, "frame_in": {renamed.get(name, name): path for name, path in paths.items()}, "frame_zone": common_zone(self.zones.values())}

    def _write_sample(self, name: str, frame: Any, first: pa.RecordBatch) -> None:
        """For conveyor_service/_frames.py."""
        first = _pandas.labelled(frame, first) if _pandas.is_frame(frame) else _frames.with_enums(frame, first)
        self.servers.samples.mkdir(exist_ok=True)
        self.variables["CONVEYOR_FRAME_SAMPLES"] = str(self.servers.samples)
        with pa.ipc.new_file(self.servers.samples / f"{os.path.basename(name)}.arrow", first.schema) as writer:
            writer.write_batch(first)


def zones_of(schema: pa.Schema) -> dict[str, str]:
    return {field.name: field.type.tz for field in schema if getattr(field.type, "tz", None)}


def common_zone(zones: Iterable[str]) -> str | None:
    """The zone in which SQL counts days and hours, if the frames have only one."""
    distinct = set(zones)
    return zone if len(distinct) == 1 and (zone := distinct.pop()) not in ("UTC", "+00:00") else None


def data_dir(given: Any) -> str:
    """It is always passed, since some commands would otherwise ask the current cluster."""
    return str(os.path.abspath(given or os.environ.get("DATA_DIR") or ".conveyor"))


def _remove(folder: Path, owner: int) -> None:
    # A forked process must leave it to its parent.
    if os.getpid() == owner:
        shutil.rmtree(folder, ignore_errors=True)
