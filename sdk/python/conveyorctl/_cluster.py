"""The client of a cluster. Most requests go through the command, which knows contexts and finds a router that answers."""

import json
import tempfile
import time
from collections.abc import Sequence
from itertools import islice
from pathlib import Path
from typing import Any, Unpack
from urllib.parse import quote, urlencode

import pyarrow as pa

from . import _frames
from ._errors import InvalidError, RunError
from ._flight import Access, FlightPipeline
from ._manifest import Manifest, Manifests, listed, object_name, prepare
from ._plan import Selection
from ._process import LOG, Duration, Json, PathLike, call, check_keywords, duration, flags
from ._repair import Correction, Replayed, assignments, letters_table


def connect(
    context: str | None = None, *, endpoint: str | Sequence[str] | None = None, ca: PathLike | None = None, token_file: PathLike | None = None
) -> Cluster:
    """Connects to a context, to routers' URLs, or to the cluster that the command would choose."""
    if context and "://" in context:
        context, endpoint = None, context
    urls = endpoint if endpoint is None or isinstance(endpoint, str) else ",".join(endpoint)
    _, events = call(["api", "/v1/session", *flags(context=context, endpoint=urls, ca=ca, token_file=token_file)])
    return Cluster(events.of("cluster")[0])


class Cluster:
    """It stays with its cluster if the current context changes."""

    def __init__(self, target: Json) -> None:
        self.endpoints: Sequence[str] = target["endpoints"]
        self._ca, self._token_file = (Path(target[key]).absolute() if target.get(key) else None for key in ("ca", "tokenFile"))

    def _call(self, *words: str, name: str | None = None, output: str | None = "json", **options: Any) -> Any:
        options |= {"endpoint": ",".join(self.endpoints), "ca": self._ca, "token_file": self._token_file, "output": output}
        # These may belong to another cluster.
        unset = dict.fromkeys(["CONVEYOR_CA", "CONVEYOR_TOKEN_FILE", "CONVEYOR_CONTEXT"])
        printed, _ = call([*words, *flags(**options), *(["--", name] if name else [])], unset)
        return json.loads(printed) if output else None

    def apply(
        self,
        manifests: Manifests,
        *,
        reset: bool = False,
        accept_state_loss: bool = False,
        if_version: int | None = None,
        rerun: bool | None = None,
        **options: Unpack[Selection],
    ) -> Applied:
        """Creates or changes pipelines and stored objects.

        With `rerun`, an unchanged job that has finished reads what is new. That is the default if each manifest is a `Pipeline`, not a file.
        """
        check_keywords(options, Selection.__optional_keys__)
        with tempfile.TemporaryDirectory() as folder:
            files, _ = prepare(manifests, Path(folder), None)
            documents = self._call("apply", *files, reset=reset, accept_state_loss=accept_state_loss, if_version=if_version, **options)
        if rerun is None and all(isinstance(one, Manifest) for one in listed(manifests)):
            rerun = True
        for one in documents:
            if not reset and one.get("phase") == "finished" and one["version"] == one["fromVersion"]:
                if rerun:
                    self.pipeline(one["name"], one["namespace"]).resume()
                elif rerun is None:
                    LOG.warning("%s is unchanged and has finished, so it reads nothing: `rerun=True` reads what is new", one["name"])
        return Applied(self.pipeline(one["name"], one["namespace"]) for one in documents if "name" in one)

    def pipeline(self, name: str, namespace: str = "default") -> RemotePipeline:
        return RemotePipeline(self, object_name(name if "/" in name else f"{namespace}/{name}"))

    def pipelines(self) -> list[Json]:
        """What `conveyorctl get --all-namespaces -o json` prints."""
        return list(self._call("get", all_namespaces=True))

    def __repr__(self) -> str:
        return f"<Cluster {', '.join(self.endpoints)}>"


class RemotePipeline(FlightPipeline):
    """A pipeline in a cluster. Its methods are the commands of the same names."""

    def __init__(self, cluster: Cluster, id: str) -> None:
        self._cluster, self.id = cluster, id
        self._named = dict(zip(("namespace", "name"), id.split("/", 1)))

    def status(self) -> Json:
        """What `conveyorctl describe -o json` prints."""
        return dict(self._cluster._call("describe", **self._named)[0])

    def wait(self, timeout: Duration = "365d") -> Json:
        """Waits until a job has finished or a stream runs its newest version, and returns the status."""
        status = dict(self._cluster._call("describe", **self._named, wait=duration(timeout))[0])
        if status["phase"].lower() == "paused":
            raise RunError(f"{self.id} is paused: {status.get('reason')}", "pipeline-stopped", "continue it with `resume()`")
        return status

    def pause(self, timeout: Duration = "5m") -> None:
        self._cluster._call("pause", **self._named, wait=duration(timeout))

    def drain(self, timeout: Duration = "5m", *, final: bool = False) -> None:
        self._cluster._call("drain", **self._named, wait=duration(timeout), final=final)

    def resume(self) -> RemotePipeline:
        self._cluster._call("resume", **self._named)
        return self

    def delete(self, *, force: bool = False) -> None:
        self._cluster._call("delete", force=force, quiet=True, output=None, **self._named)

    def _letters(self, route: str, body: Json | None = None, **query: str | None) -> Any:
        # Loading TLS would slow down every import of this package.
        from ._rest import request

        cluster, given = self._cluster, urlencode({name: value for name, value in query.items() if value})
        return request(cluster.endpoints, cluster._ca, cluster._token_file, f"/v1/pipelines/{quote(self.id)}/dead-letters/{route}?{given}", body)

    def dead_letters(self, where: str | None = None, limit: int | None = None, *, fields: bool = False) -> pa.Table:
        """See `conveyorctl.dead_letters`. The token needs the dead-letter permission."""
        with self._letters("export", format="arrow" if fields else "ndjson", where=where) as answer:
            # Unlike lines, `read` notices an answer that is cut short.
            data = answer.read() if fields or limit is None else b"".join(islice(answer, limit))
        return pa.ipc.open_stream(data).read_all().slice(0, limit) if fields else letters_table([json.loads(line) for line in data.splitlines()])

    def replay(self, where: str | None = None, *, correct: Correction | None = None, edited: _frames.Frame | None = None, dry_run: bool = False) -> Replayed:
        """See `conveyorctl.replay`. A sidecar runs it, and this waits for its end."""
        rows = None if edited is None else [row for batch in _frames.batches("edited", edited) for row in batch.to_pylist()]
        corrections = rows and json.loads(json.dumps([row | {"raw": _raw_text(row.get("raw"))} for row in rows], default=_json_value), parse_constant=str)
        body = {"filter": {"where": where}, "correct": assignments(correct), "corrections": corrections}
        with self._letters("replay", body, validate_only=str(dry_run).lower()) as answer:
            status = json.load(answer)
        while status["state"] == "running":
            time.sleep(0.5)
            with self._letters("replay") as answer:
                status = json.load(answer)
        if status.get("error"):
            raise RunError(status["error"], "replay-failed")
        return Replayed(status["written"], status["failed"], status["notices"])

    def _access(self) -> Access:
        cluster, status = self._cluster, self.status()
        if status["phase"].lower() in ("paused", "failed", "finished"):
            raise InvalidError(f"{self.id} is {status['phase']}", "not-running", "continue it with `resume()`")
        scheme = "grpc+tls" if cluster.endpoints[0].startswith("https:") else "grpc"
        uris = [f"{scheme}://{one['endpoint']}" for one in cluster._call("cluster", "status")[0]["sidecars"] if one["id"] in status["sidecars"]]
        ca, token = cluster._ca.read_bytes() if cluster._ca else None, cluster._token_file.read_text().strip() if cluster._token_file else None
        return Access(self.id, uris, ca, token)

    def __repr__(self) -> str:
        return f"<RemotePipeline {self.id}>"


def _raw_text(raw: object) -> object:
    try:
        return raw.decode() if isinstance(raw, bytes) else raw
    except UnicodeDecodeError:
        return raw


def _json_value(value: Any) -> str:
    return value.hex() if isinstance(value, bytes) else str(value.isoformat() if hasattr(value, "isoformat") else value)


class Applied(list[RemotePipeline]):
    """The pipelines that were applied."""

    def wait(self, timeout: Duration = "365d") -> list[Json]:
        """See `RemotePipeline.wait`."""
        return [pipeline.wait(timeout) for pipeline in self]
