"""What open dashboards cost a router, and the size of the dashboard's files.

    python3 benches/cluster/dashboard.py CONVEYORCTL [--pipelines 100] [--running 20] [--dashboards 50]

Each client keeps the event stream of one page open on the leader, over TLS, as a browser does: half of them the list of
pipelines, one in ten the cluster, the others a pipeline each. Rounds with and without clients alternate.
"""

import argparse
import json
import pathlib
import re
import statistics
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPResponse

from local import FIRST_PORT, ROOT, Cluster, wait


def request(cluster: Cluster, router: int, path: str, body: dict[str, str] | None = None, gzip: bool = True) -> HTTPResponse:
    headers = {"Authorization": f"Bearer {cluster.token}", "Content-Type": "application/json",
               "Accept-Encoding": "gzip" if gzip else "identity"}
    url = f"https://127.0.0.1:{FIRST_PORT + 100 + router}{path}"
    data = json.dumps(body).encode() if body else None
    sent = urllib.request.Request(url, data, headers, method="PUT" if body else "GET")
    return urllib.request.urlopen(sent, timeout=30, context=cluster.tls)


def manifest(number: int, streams: bool) -> str:
    spec = {"edition": 2, "mode": "streaming" if streams else "job",
            "source": {"name": "in", "generator": {"rowsPerSecond": 100} if streams else {"rows": 10}},
            "steps": [{"filter": "amount > 10"}, {"compute": {"cents": "amount * 100"}}, {"mask": {"url": "hash"}}],
            "sink": {"name": "out", "blackhole": {}}}
    return json.dumps({"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": f"p{number}"}, "spec": spec})


def watch(cluster: Cluster, router: int, path: str, until: float) -> None:
    """Reads a stream, and opens it again when the server ends it."""
    while True:
        with request(cluster, router, path) as stream:
            for line in stream:
                if line.startswith(b"event: problem"):
                    raise SystemExit(f"{path}: {stream.readline().decode()}")
                if time.monotonic() > until:
                    return


def cpu_percent(cluster: Cluster, router: int, paths: list[str], seconds: float) -> float:
    name = f"router-{router}"
    start, before = time.monotonic(), cluster.cpu()[name]
    with ThreadPoolExecutor(len(paths) + 1) as pool:
        clients = [pool.submit(watch, cluster, router, path, start + seconds) for path in paths]
        time.sleep(seconds)
        used = (cluster.cpu()[name] - before) / (time.monotonic() - start)
        for client in clients:
            client.result()
    return 100 * used


def print_sizes(cluster: Cluster) -> None:
    page = request(cluster, 1, "/", gzip=False).read().decode()
    every = [f"assets/{file.name}" for file in (ROOT / "dashboard" / "dist" / "assets").iterdir()]
    first = {*re.findall(r'(assets/[^"]+)"', page), *(name for name in every if name.endswith(".woff2"))}
    for what, names in [("first page", first), ("all pages", every)]:
        size = sum(len(request(cluster, 1, f"/{name}").read()) for name in ["", *names])
        print(f"{what}: {size / 1000:.0f} KB compressed")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=pathlib.Path)
    for name, default in [("pipelines", 100), ("running", 20), ("dashboards", 50), ("rounds", 3), ("seconds", 20)]:
        parser.add_argument(f"--{name}", type=int, default=default)
    args = parser.parse_args()
    with Cluster(args.binary.resolve(), 2) as cluster:
        print_sizes(cluster)
        for number in reversed(range(args.pipelines)):
            request(cluster, 1, f"/v1/pipelines/default/p{number}", {"manifest": manifest(number, number < args.running)}).read()

        def settled() -> bool:
            items = (cluster.get("/v1/overview") or {}).get("items", [])
            return sum(len(one["recentRates"]) == 30 and None not in one["recentRates"] for one in items) == args.pipelines

        wait("a minute of history", settled, patience=600, every=2)
        leader = cluster.get("/v1/cluster")["leader"]
        paths = ["/v1/events" if n % 2 else "/v1/cluster/events" if n % 10 == 0
                 else f"/v1/pipelines/default/p{n // 2 % args.running}/events" for n in range(args.dashboards)]
        rounds = [[cpu_percent(cluster, leader, some, args.seconds) for some in ([], paths)] for _ in range(args.rounds)]
        closed, opened = (statistics.median(side) for side in zip(*rounds, strict=True))
        print(f"leader with {args.pipelines} pipelines, {args.running} running: {closed:.1f} % of a core without dashboards, "
              f"{opened:.1f} % with {args.dashboards} ({opened / closed:.2f} times)")


if __name__ == "__main__":
    main()
