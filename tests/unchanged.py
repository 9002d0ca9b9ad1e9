"""Finds the long tests that have passed on this machine with the files that concern them most.

The lists are a choice, not a dependency graph: a change elsewhere can break these tests too.
`tests/suites` without options includes all of them, and so does hosted CI.
"""

from __future__ import annotations

import hashlib
import os
import subprocess
from functools import cache
from pathlib import Path

from pool import ROOT

PASSED = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "conveyor-tests/passed"

# Git pathspecs, separated by spaces.
COMMITS = "connectors/sdk engine/epoch engine/src store"
CLUSTER = f"{COMMITS} flight raft router sidecar"
SERVERS = f"{COMMITS} tests/servers tests/src/servers*"
KAFKA, POSTGRES = f"{SERVERS} connectors/kafka", f"{SERVERS} connectors/postgres"
# For a module or test. Its own Rust files always count.
PATHS = {
    "across": f"{KAFKA} {POSTGRES} connectors/http tests/src/traffic.rs",
    "cluster::what_is_killed_or_stopped_at_any_moment_loses_and_doubles_nothing": f"{CLUSTER} connectors/file tests/src/matrix*",
    "dashboard::every_page_works_behind_a_proxy_and_survives_a_killed_leader": "api dashboard router",
    "deploy::the_package_installs_a_program_with_pages_completions_and_units": "cli deploy",
    "kafka::failover": KAFKA,
    "kafka::formats": f"{KAFKA} formats",
    "kafka::kills": KAFKA,
    "kafka::markers": KAFKA,
    "kill_s3": f"{SERVERS} connectors/file tests/src/kill.rs",
    "kubernetes": "api deploy/kubernetes router sidecar tests/kubernetes",
    "outages": f"{KAFKA} {POSTGRES}",
    "partitions": f"{CLUSTER} tests/src/partitions*",
    "postgres::commit_steps": POSTGRES,
    "postgres::failover": POSTGRES,
    "postgres::kills": POSTGRES,
    "rest::a_property_based_client_finds_what_the_document_says": "api router tests/rest",
    "scenarios::kills_and_outages": f"{SERVERS} connectors/clickhouse connectors/nats connectors/rabbitmq connectors/sqs tests/scenarios",
    "scenarios::queues": f"{SERVERS} connectors/nats connectors/rabbitmq connectors/sqs tests/scenarios",
    "simulation": f"{CLUSTER} engine/operators tests/src/bin/simulate*",
    "upgrade": f"{CLUSTER} api model proto tests/src/upgrade*",
}


@cache
def checksum(prefix: str) -> str:
    paths = [*PATHS[prefix].split(), f"tests/tests/systems/{prefix.split('::')[0]}*"]
    names = subprocess.check_output(["git", "ls-files", "-z", "-co", "--exclude-standard", "--error-unmatch", *paths], cwd=ROOT, text=True)
    digest = hashlib.sha256()
    for name in sorted(names.split("\0")):
        if (ROOT / name).is_file():
            digest.update(name.encode() + hashlib.sha256((ROOT / name).read_bytes()).digest())
    return digest.hexdigest()


def marker(test: str) -> Path | None:
    """The file that exists if the test has passed with the current files. None for a test that always runs."""
    return next((PASSED / f"{test}-{checksum(prefix)}" for prefix in PATHS if f"{test}::".startswith(f"{prefix}::")), None)
