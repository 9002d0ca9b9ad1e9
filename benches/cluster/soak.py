"""Many slow pipelines on three routers, two sidecars and MinIO. Each has a `dedupe`, one row a second and the default checkpoint interval.

    python3 benches/cluster/soak.py cost --pipelines 10 [--roll 1h]    requests, files, memory and threads
    python3 benches/cluster/soak.py faults --pipelines 50              outages, expired credentials and rolling restarts, with no operator

CONVEYORCTL names the program. It needs pyarrow, and `minio` on the PATH.
"""

import argparse
import contextlib
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/scenarios"))
from clusters import Cluster, Gateway, is_complete, ticks  # noqa: E402
from local import memory_of  # noqa: E402
from rigs import reserved_port, until  # noqa: E402

FAULTS = [(503, "ServiceUnavailable", 150), (400, "ExpiredToken", 60), (403, "AccessDenied", 4), (400, "RequestTimeout", 10), (404, "NoSuchBucket", 4), None]


def footprint(cluster: Cluster) -> str:
    pids = [process.pid for process in cluster.processes.values()]
    return f"{sum(memory_of(pid, 'RssAnon') for pid in pids):.0f} MiB, {sum(len(os.listdir(f'/proc/{pid}/task')) for pid in pids)} threads"


def cost(cluster: Cluster, s3: Gateway, seconds: int) -> None:
    time.sleep(30)
    files = len(s3.published("soak/out"))
    s3.requests.clear()
    time.sleep(seconds)
    hourly = {kind: count * 3600 // seconds for kind, count in s3.requests.items()}
    files = (len(s3.published("soak/out")) - files) * 3600 // seconds
    print(f"an hour: {sum(hourly.values())} requests {hourly}, {files} files; {footprint(cluster)}")


def faults(cluster: Cluster, s3: Gateway, seconds: int) -> None:
    dice, end, queue = random.Random(1), time.monotonic() + seconds, FAULTS[:0]
    while time.monotonic() < end:
        queue = queue or dice.sample(FAULTS, len(FAULTS))
        if fault := queue.pop():
            s3.error = fault[:2]
            time.sleep(fault[2])
            s3.error = None
        else:
            for name in cluster.processes:
                cluster.restart(name, signal.SIGTERM)
                time.sleep(5)
        time.sleep(dice.randint(30, 90))
        pipelines = cluster.get("pipelines?page_size=500").get("items", [])
        places = Counter(" ".join([one["phase"], *one.get("sidecars", [])]) for one in pipelines)
        print(f"after {fault or 'a rolling restart'}: {dict(places)}; {footprint(cluster)}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("what", choices=["cost", "faults"])
    parser.add_argument("--pipelines", type=int, default=50)
    parser.add_argument("--seconds", type=int, help="300 for cost, 1800 for faults")
    parser.add_argument("--roll", help="the rollTime of all sinks; with faults, every second sink has 2m")
    args, port, folder = parser.parse_args(), reserved_port(), Path(tempfile.mkdtemp(prefix="soak-"))
    print(f"logs and data are in {folder}", flush=True)
    os.environ.update(AWS_SECRET_ACCESS_KEY="conveyor", MINIO_ROOT_USER="testing", MINIO_ROOT_PASSWORD="conveyor", MINIO_UPDATE="off", MINIO_BROWSER="off")
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(4) as pool:
        stack.callback(subprocess.Popen(["minio", "server", "--quiet", "--address", f"127.0.0.1:{port}", folder / "s3"]).kill)
        until(lambda: subprocess.call(["curl", "-sf", "--noproxy", "*", f"http://127.0.0.1:{port}/minio/health/cluster"]) == 0)
        s3 = Gateway(port, "soak")
        cluster = stack.enter_context(contextlib.closing(Cluster(folder, 3, 2, **s3.settings)))

        def apply(n: int) -> str:
            roll = args.roll or ("2m" if args.what == "faults" and n % 2 else None)
            cluster.apply(ticks(f"s3://soak/out/p{n}/", 1, **({"rollTime": roll} if roll else {})) | {"edition": 2, "checkpoint": {}}, name=f"p{n}")
            return f"p{n}"

        def check(name: str) -> int:
            until(lambda: cluster.pipeline(name).get("phase") == "running", 400)
            cluster.ctl("drain", name, "--wait", "4m")
            assert is_complete(ids := s3.ids(f"soak/out/{name}")), name
            return len(ids)

        names = list(pool.map(apply, range(args.pipelines)))
        until(lambda: all(cluster.pipeline(name).get("epoch") for name in names))
        measure, seconds = (cost, 300) if args.what == "cost" else (faults, 1800)
        measure(cluster, s3, args.seconds or seconds)
        rows = list(pool.map(check, names))
        print(f"each of {len(rows)} outputs has every id once: {min(rows)} to {max(rows)} rows")


if __name__ == "__main__":
    main()
