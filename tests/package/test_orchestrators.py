"""The examples of docs/tasks/orchestrators.md, in Airflow and dbt themselves.

dbt stays at 1.11, because 1.12 downloads a part of itself from GitHub while it is installed.
"""

import json
import os
import re
import shutil
import socket
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import duckdb
import pytest
from support import ROOT

sys.path.append(str(ROOT / "tests/scenarios"))
from guides import example  # noqa: E402

PAGE = "orchestrators.md"
MANIFEST = Path("examples/nightly/pipeline.yaml")
OUTPUT = Path("out/days/dev/2026-03-01.csv")


@pytest.fixture(autouse=True)
def job(own_folder):
    """The guide's job, with a folder in place of its bucket."""
    shutil.copytree(ROOT / MANIFEST.parent, MANIFEST.parent)
    Path("load.py").write_text(example(PAGE, "# load.py", {"s3://lake/state": "state"}))


def python(*arguments):
    return subprocess.run([sys.executable, *arguments], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=600)


def test_airflow_loads_once_and_retries_only_if_a_system_is_unreachable(tmp_path, monkeypatch):
    monkeypatch.setenv("AIRFLOW_HOME", str(tmp_path / "airflow"))
    monkeypatch.setenv("AIRFLOW__CORE__DAGS_FOLDER", str(tmp_path / "dags"))
    monkeypatch.setenv("AIRFLOW__CORE__LOAD_EXAMPLES", "false")
    monkeypatch.setenv("AIRFLOW__CORE__DEFAULT_TASK_RETRY_DELAY", "0")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    Path("dags").mkdir()
    Path("dags/orders_dag.py").write_text(example(PAGE, "# orders_dag.py"))
    migration = python("-m", "airflow", "db", "migrate")
    assert migration.returncode == 0, migration.stdout

    def run_dag(hour):
        """Returns the task's state, the number of its tries, and Airflow's output."""
        done = python("-m", "airflow", "dags", "test", "orders", f"2026-03-02T{hour:02}:00:00Z")
        with closing(sqlite3.connect("airflow/airflow.db")) as database:
            tasks = database.execute("SELECT state, try_number FROM task_instance WHERE working_set ORDER BY start_date").fetchall()
        assert len(tasks) == hour, done.stdout
        return *tasks[-1], done.stdout

    state, tries, log = run_dag(1)
    assert (state, tries) == ("success", 1), log
    assert OUTPUT.read_text() == "id,stage,amount\n1,dev,9.5\n"

    MANIFEST.write_text(MANIFEST.read_text().replace("filter: 'stage", "filter: 'no_such_column"))
    state, tries, log = run_dag(2)
    assert (state, tries) == ("failed", 1), log
    assert "no_such_column" in log

    # A port that is bound and does not listen refuses connections.
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        source = {"name": "in", "postgres": {"url": f"postgres://postgres@127.0.0.1:{closed.getsockname()[1]}/shop", "query": "SELECT 'dev' AS stage"}}
        MANIFEST.write_text(re.sub("source: .*", f"source: {json.dumps(source)}", (ROOT / MANIFEST).read_text()))
        state, tries, log = run_dag(3)
    assert (state, tries) == ("failed", 4), log


def test_dbt_builds_its_models_from_the_fresh_load(tmp_path, monkeypatch):
    # dbt-core requires an optional parser that downloads itself from GitHub. airflow-and-dbt.txt has all its other dependencies.
    installed = python("-m", "pip", "install", "--no-deps", "--target", "packages", "dbt-core==1.12.8", "dbt-duckdb==1.12.0")
    assert installed.returncode == 0, installed.stdout
    monkeypatch.setenv("PYTHONPATH", str(Path("packages").resolve()), prepend=os.pathsep)
    monkeypatch.setenv("DBT_SEND_ANONYMOUS_USAGE_STATS", "false")
    monkeypatch.setenv("DBT_PROFILES_DIR", str(tmp_path))
    # The step that the guide tells the reader to add.
    MANIFEST.write_text(MANIFEST.read_text().replace("}'}]", "}'}, {compute: {loaded_at: now()}}]"))
    Path("build.py").write_text(example(PAGE, "# build.py"))
    Path("models").mkdir()
    Path("models/sources.yaml").write_text(example(PAGE, "# sources.yaml"))
    Path("models/revenue.sql").write_text("SELECT stage, sum(amount) AS total FROM {{ source('shop', 'orders') }} GROUP BY stage")
    Path("dbt_project.yml").write_text("{name: shop, profile: shop}")
    Path("profiles.yml").write_text("shop: {target: test, outputs: {test: {type: duckdb, path: warehouse.duckdb}}}")
    # DuckDB needs a file to define the view. Only the load puts it back.
    OUTPUT.parent.mkdir(parents=True)
    OUTPUT.write_text("id,stage,amount,loaded_at\n0,dev,0.5,2000-01-01T00:00:00Z\n")
    with duckdb.connect("warehouse.duckdb") as warehouse:
        warehouse.execute(f"CREATE SCHEMA shop; CREATE VIEW shop.orders AS FROM '{OUTPUT}'")
    OUTPUT.unlink()

    done = python("build.py")
    assert done.returncode == 0, done.stdout
    (freshness,) = json.loads(Path("target/sources.json").read_text())["results"]
    assert (freshness["status"], freshness["criteria"]["error_after"]) == ("pass", {"count": 2, "period": "hour"})
    with duckdb.connect("warehouse.duckdb") as warehouse:
        assert warehouse.execute("FROM revenue").fetchall() == [("dev", 9.5)]
        warehouse.execute(f"CREATE OR REPLACE VIEW shop.orders AS SELECT * REPLACE (loaded_at - INTERVAL 3 HOUR AS loaded_at) FROM '{OUTPUT}'")

    done = python("build.py")
    assert done.returncode == 1 and "dbt source has failed" in done.stdout, done.stdout
