"""Files that a rebuild, a reset or a rollback removes go to the trash, unless they are superseded."""

import contextlib
import functools
import json
import re
import shlex
import shutil
import socket
import subprocess
import urllib.request

import duckdb
import polars
import pyarrow.dataset
import pyarrow.flight
import pyarrow.fs
import pyarrow.parquet
import pytest
from clusters import is_complete, ticks
from rigs import PASSWORD, PROGRAM, numbered, reserved_port, until

FOLDER = {"file": {"path": "out/", "format": "ndjson"}}
RESET = "run", "--reset"
TOKEN = "webhooks" * 4
DAILY = "COPY (FROM 'in/*.csv' WHERE day = ${{params.day}}) TO {!r} (FORMAT parquet, PARTITION_BY ({}){})"


def ctl(job, *words, stdin="", fails=False):
    done = subprocess.run([PROGRAM, *words], cwd=job.folder, input=stdin, capture_output=True, text=True, timeout=120, check=False)
    assert bool(done.returncode) == fails, done
    return done.stdout + done.stderr


def entries(job, *selection):
    return json.loads(ctl(job, "trash", "list", "-o", "json", *selection))


def restore(job, printed):
    """Runs the printed command, and returns the folder with the files."""
    command = re.search(r"`conveyorctl (trash restore .*?)`", printed)[1]
    shutil.rmtree(job.folder / "back", ignore_errors=True)
    ctl(job, *shlex.split(command.replace("FOLDER", "back").replace("MANIFEST", "p.yaml")))
    return job.folder / "back"


def numbers(folder):
    files = [file for file in folder.rglob("*") if file.is_file()]
    return sorted(n for file in files for (n,) in duckdb.sql(f"SELECT n FROM '{file}'").fetchall())


def trashed(folder, command):
    """Restores all entries with the function `command`. Returns the numbers in their output files, and in their dead letters."""
    shutil.rmtree(back := folder / "back", ignore_errors=True)
    for entry in json.loads(command("trash", "list", "-o", "json")):
        command("trash", "restore", entry["id"], "--to", f"back/{entry['id']}")
    rows = [line for file in back.rglob("*.ndjson") for line in file.open()]
    letters = [row for file in back.rglob("*.parquet") for row in pyarrow.parquet.ParquetFile(file).read()["row_json"].to_pylist()]
    return [sorted(json.loads(row)["n"] for row in part) for part in (rows, letters)]


def webhooks(port, rule="n >= 0", token=None):
    """A stream whose input cannot be read again, and whose files stay open. It cannot start without the file `token`."""
    source = {"name": "in", "http": {"listen": f"127.0.0.1:{port}"}, "schema": {"n": "int64"}}
    if token:
        token.write_text(TOKEN)
        source["http"]["token"] = {"secret": {"file": str(token)}}
    sink = {"name": "out", "file": FOLDER["file"] | {"rollTime": "1h"}}
    steps = [{"name": "check", "validate": {"rules": {"rule": rule}}}]
    return {"checkpoint": {"interval": "100ms"}, "source": source, "steps": steps, "sink": sink, "dlq": {"maxRatio": 1}}


def post(port, *values):
    """Waits for the listener, and then for the acknowledgement of each row."""

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    until(listens)
    headers = {"content-type": "application/json", "authorization": f"Bearer {TOKEN}"}
    for n in values:
        urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{port}/", json.dumps({"n": n}).encode(), headers))


def only_input(job, rows):
    for file in job.folder.glob("in/*"):
        file.unlink()
    job.add(rows)


def overwrite_input(job, rows):
    (job.folder / "in/export.ndjson").write_text("".join(json.dumps(row) + "\n" for row in rows))


def daily(job, day, option="", columns="day", target="lake"):
    (job.folder / "in/all.csv").write_text("n,day,shop\n1,1,a\n2,2,a\n")
    (job.folder / "daily.sql").write_text(DAILY.format(target, columns, option))
    return ctl(job, "run", "daily.sql", "--quiet", "--set", f"day={day}")


def test_a_run_for_another_day_keeps_the_first_in_the_trash_where_readers_do_not_see_it(job):
    lake = job.folder / "my lake"
    assert daily(job, 1, target=lake.name) == daily(job, 1, target=lake.name) == ""
    printed = daily(job, 2, target=lake.name)
    assert len(printed.splitlines()) == 1 and "OVERWRITE_OR_IGNORE" in printed, printed
    assert duckdb.sql(f"SELECT n FROM '{lake}/**/*.parquet'").fetchall() == [(2,)]
    assert pyarrow.dataset.dataset(lake, partitioning="hive").to_table()["n"].to_pylist() == [2]
    assert polars.read_parquet(f"{lake}/**/*.parquet")["n"].to_list() == [2]
    assert ctl(job, "sql", "SELECT n FROM 'my lake/**/*'") == "n\n2\n"

    assert [file.parent.name for file in restore(job, printed).rglob("*.parquet")] == ["day=1"]
    assert numbers(job.folder / "back") == [1]
    [entry] = entries(job)
    assert (entry["pipeline"], entry["cause"], entry["files"]) == ("default/daily", "rebuild", 1)
    assert "is not empty" in ctl(job, "trash", "restore", entry["id"], "--to", "back", fails=True)
    assert "unknown-trash-entry" in ctl(job, "trash", "purge", entry["id"], "typo", fails=True)
    assert entries(job, "--path", lake.name) == entries(job, "-f", "daily.sql", "--set", "day=1") == [entry]
    ctl(job, "trash", "purge", entry["id"])
    assert not (lake / "_conveyor/trash").exists()


def test_a_partition_that_the_same_source_no_longer_has_goes_to_the_trash(job):
    (job.folder / "load.sql").write_text("COPY (FROM 'today.csv') TO 'lake' (FORMAT csv, PARTITION_BY (day))")
    for rows in "1,1\n2,2\n", "2,2\n4,3\n":
        (job.folder / "today.csv").write_text("n,day\n" + rows)
        printed = ctl(job, "run", "load.sql")
    assert numbers(restore(job, printed)) == [1]


def test_deeper_partitions_stay(job):
    daily(job, 1, ", OVERWRITE_OR_IGNORE", "shop, day")
    assert daily(job, 2, ", OVERWRITE_OR_IGNORE", "shop") == ""
    assert len(list(job.folder.glob("lake/shop=a/**/*.parquet"))) == 2


@pytest.mark.parametrize(("steps", "rows"), [([{"filter": "n > 99"}], numbered(0, 3)), ([{"rename": {"n": "m"}}], numbered(0, 3)), ([], [{"error": "quota"}])])
def test_a_rebuild_uses_the_trash_only_if_its_result_loses_all_rows_or_columns(steps, rows, job):
    job.define(laterRuns="rebuild")
    for end in 1, 2:
        overwrite_input(job, numbered(0, end))
        job.run()
        shutil.rmtree(job.folder / ".conveyor")
    assert entries(job, "-f", "p.yaml") == []
    overwrite_input(job, rows)
    assert numbers(restore(job, job.define(laterRuns="rebuild", steps=steps).run())) == [0, 1]


def test_a_copy_of_a_project_does_not_destroy_the_first_ones_result(job, other):
    sink = {"file": FOLDER["file"] | {"path": f"{job.folder}/out/"}}
    for n, project in enumerate([job, other]):
        project.add([{"n": n}])
        printed = project.define(sink=sink, laterRuns="rebuild").run()
    assert numbers(restore(other, printed)) == [0]


@pytest.mark.parametrize("out", ["folder", "csv"], indirect=True)
def test_a_reset_deletes_only_what_it_writes_again(out, job, monkeypatch):
    job.add(numbered(0, 2))
    job.define(sink=out.sink, laterRuns="incremental").run()
    job.run(*RESET)
    assert entries(job) == []

    next(job.folder.glob("in/*")).write_text('{"n":2}\n')
    assert numbers(restore(job, job.run(*RESET))) == [0, 1]

    only_input(job, [{"n": 3}])
    job.fails("--accept-state-loss moves them to the trash", *RESET)
    assert numbers(restore(job, job.run(*RESET, "--accept-state-loss"))) == [2]

    # The input is deleted after the reset has checked it.
    with monkeypatch.context() as patch:
        patch.setenv("CONVEYOR_CRASH_AT", "epoch-begin-before")
        assert job.start(*RESET).wait(120) != 0
    only_input(job, [{"n": 4}])
    assert numbers(restore(job, job.run())) == [3]

    shutil.rmtree(job.folder / ".conveyor")
    assert numbers(restore(job, job.run(*RESET, "--accept-state-loss"))) == [4]
    assert out.numbers() == [4]


def test_a_source_that_cannot_tell_proves_nothing(job):
    job.define({"stdin": {"format": "ndjson"}, "schema": {"n": "int64"}}).run("validate")
    ctl(job, "run", "p.yaml", stdin='{"n":1}\n')
    assert numbers(restore(job, ctl(job, "run", "p.yaml", "--reset", stdin='{"n":2}\n'))) == [1]


def test_a_reset_after_a_backfill_was_removed_is_refused(job):
    job.add([{"n": 1}])
    (job.folder / "old.ndjson").write_text('{"n":0}\n')
    spec = job.define().spec
    spec["sources"] = [spec.pop("source"), {"name": "old", "file": {"path": "old.ndjson"}}]
    job.run()
    job.define().run("run", "--accept-state-loss")
    job.fails("the source old was removed", *RESET)
    assert numbers(restore(job, job.run(*RESET, "--accept-state-loss"))) == [0, 1]


def test_later_runs_apply_the_retention(job):
    def reset(**spec):
        only_input(job, [{"n": 1}])
        return job.define(**spec).run(*RESET, "--accept-state-loss")

    reset()
    assert "for 2h" in reset(trash={"keep": "2h"})
    assert "for 30d" in reset()
    assert len(entries(job)) == 2
    assert "trash" not in reset(trash={"keep": "0s"}).replace(str(job.folder), "")
    assert (entries(job), job.numbers()) == ([], [1])


def test_a_bucket_has_a_trash(server, job, monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    endpoint = f"http://127.0.0.1:{server('moto').port}"
    s3 = pyarrow.fs.S3FileSystem(endpoint_override=endpoint, region="us-east-1", access_key="testing", secret_key="testing", allow_bucket_creation=True)
    s3.create_dir("lake")
    settings = {"path": "s3://lake/t/", "format": "parquet", "partitionBy": ["shop"], "endpoint": endpoint, "region": "us-east-1", "allowHttp": True}
    job.add([{"n": 1, "shop": "a+é b"}])
    job.define(sink={"file": settings}).run()
    only_input(job, [{"n": 2, "shop": "c"}])
    back = restore(job, job.run(*RESET, "--accept-state-loss"))
    assert duckdb.sql(f"SELECT n, shop FROM '{back}/*/*.parquet'").fetchall() == [(1, "a+é b")]
    assert pyarrow.dataset.dataset("lake/t", filesystem=s3).to_table()["n"].to_pylist() == [2]
    job.run("trash", "purge", entries(job)[0]["id"])
    assert not [file for file in s3.get_file_info(pyarrow.fs.FileSelector("lake/t", recursive=True)) if "trash" in file.path]


@pytest.mark.parametrize("system", ["pg", "ch"])
def test_a_rollback_is_refused_if_a_table_has_lost_archived_rows(system, job, request):
    client = request.getfixturevalue(system)
    if system == "pg":
        execute = client.execute
        execute("CREATE TABLE t (n int PRIMARY KEY)")
        source = {"postgres": {"url": client.url, "password": PASSWORD, "query": "SELECT n FROM t", "incremental": "n"}}
    else:
        execute = client
        execute("CREATE TABLE t (n Int64) ENGINE = MergeTree ORDER BY n")
        source = client.at(incremental="n", lag="1ms", skipLateRows=True)
    for first in 0, 2:
        execute(f"INSERT INTO t VALUES ({first}), ({first + 1})")
        job.define(source, steps=[{"filter": f"n < {first + 9}"}]).run()
    rollback = "run", "--from-savepoint", "before-v2"
    execute("DELETE FROM t WHERE n < 2")
    job.run(*rollback)
    execute("DELETE FROM t WHERE n = 2")
    assert "`conveyorctl rollback default/case --savepoint before-v2` returns to it again" in job.run(*rollback)
    again = "rollback", "default/case", "--savepoint", "before-v2"
    assert "2 rows were read since the savepoint, and 1 are left" in ctl(job, *again, fails=True)
    assert job.numbers() == [0, 1, 2, 3]
    ctl(job, *again, "--accept-state-loss")
    assert numbers(restore(job, job.run())) == [2, 3]
    assert job.numbers() == [0, 1, 3]


def test_a_rollback_asks_a_source_that_a_later_version_has_added(job):
    job.add([{"n": 0}])
    spec = job.define().spec
    job.run()
    more = job.folder / "more.ndjson"
    more.write_text('{"n":1}\n')
    spec["sources"] = [spec.pop("source"), {"name": "more", "file": {"path": more.name}}]
    job.run()
    more.unlink()
    job.define().fails("source more: ", "run", "--from-savepoint", "before-v2")
    assert job.numbers() == [0, 1]


def test_a_rollback_of_a_killed_run_keeps_acknowledged_rows(job):
    port = reserved_port()
    token = job.folder / "token"
    for rule, values in ("n >= 0", [0, 1]), ("n % 2 = 0", [2, 3, 4, 5]):
        job.spec = webhooks(port, rule, token)
        job.start()
        post(port, *values)
        job.kill()
    rollback = "rollback", "case", "--savepoint", "before-v2", "--accept-state-loss"
    token.unlink()
    assert "not published yet: the open files of the sink out" in ctl(job, *rollback, fails=True)
    token.write_text(TOKEN)
    assert "dead letters: the 2 since the savepoint are moved to the trash" in ctl(job, *rollback)
    ctl(job, *rollback)
    job.spec = webhooks(port)
    job.run("run", "--drain-when-idle", "200ms")
    assert job.numbers() == [0, 1]
    assert trashed(job.folder, lambda *words: ctl(job, *words)) == [[0, 1, 2, 4], [3, 5]]


def test_an_edit_and_a_rollback_publish_the_open_files_of_flight_clients(job):
    address = f"127.0.0.1:{reserved_port()}"

    def put(rows):
        batch = pyarrow.RecordBatch.from_pylist(rows)
        with contextlib.suppress(pyarrow.ArrowException), pyarrow.flight.connect(f"grpc://{address}") as client:
            writer, reader = client.do_put(pyarrow.flight.FlightDescriptor.for_path("case", "in"), batch.schema)
            with writer:
                writer.write_batch(batch)
                return reader.read()

    source = {"flight": {}, "schema": {"n": "int64"}}
    sink = {"file": FOLDER["file"] | {"rollTime": "1h"}}
    for column, rows in ("a", numbered(0, 2)), ("b", numbered(2, 4)):
        job.define(source, sink, mode="streaming", steps=[{"compute": {column: "n"}}]).start("run", "--flight", address)
        job.until(functools.partial(put, rows))
        job.kill()
    assert job.numbers() == [0, 1]
    job.run("run", "--flight", address, "--from-savepoint", "before-v2", "--accept-state-loss", "--drain-when-idle", "200ms")
    assert (job.numbers(), trashed(job.folder, lambda *words: ctl(job, *words))) == ([0, 1], [[2, 3], []])


@pytest.mark.parametrize("crash", ["epoch-committed-not-published", "engine-publish-sink-before"])
def test_a_rollback_keeps_an_unpublished_checkpoint_whose_input_is_gone(crash, job, monkeypatch):
    def define(rule, **more):
        return job.define(steps=[{"name": "check", "validate": {"rules": {"rule": rule}}}], **more)

    job.add(numbered(0, 2))
    define("n >= 0", trash={"keep": "0s"}).run()
    only_input(job, numbered(2, 6))
    with monkeypatch.context() as patch:
        patch.setenv("CONVEYOR_CRASH_AT", crash)
        assert define("n % 2 = 0").start().wait(120)
    assert job.numbers() == [0, 1]
    only_input(job, numbered(6, 7))
    define("n >= 0").run("run", "--from-savepoint", "before-v2", "--accept-state-loss")
    assert (job.numbers(), job.dead_letters()) == ([0, 1, 6], [])
    assert trashed(job.folder, lambda *words: ctl(job, *words, "-f", "p.yaml")) == [[2, 4], [3, 5]]


def test_a_fork_does_not_take_the_slot_of_its_origin(job, pg):
    pg.execute("CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (0)")
    job.define(pg.changes("t")).run()
    ctl(job, "savepoint", "create", "case", "now")
    job.name = "trial"
    job.spec["sink"]["file"]["path"] = "trial/"
    job.fails("would take input that default/case has not read", "run", "--from-savepoint", "case/now", "--accept-state-loss")


def test_a_forced_deletion_publishes_open_files(job, start_cluster):
    cluster = start_cluster()
    cluster.apply(ticks(rollTime="1h"))
    cluster.await_checkpoints(3)
    assert job.rows() == []
    cluster.ctl("delete", "case", "--force")
    until(lambda: is_complete([row["id"] for row in job.rows()]), 10)


def test_quiet_does_not_hide_failed_rows_or_partial_totals(job):
    job.add(numbered(0, 3))
    job.define(steps=[{"validate": {"rules": {"positive": "n > 0"}}}, {"sql": "SELECT count(*) AS n FROM input"}])
    assert "dead letters 1 " in job.run("run", "--quiet")
    assert job.run("run", "--quiet") == ""
    job.add(numbered(3, 4))
    assert "cover only the rows of this run" in job.run("run", "--quiet")


def test_an_empty_result_does_not_destroy_a_single_file(job):
    (job.folder / "load.sql").write_text("COPY (FROM 'today.csv') TO 'report.parquet'")
    printed = []
    for rows in "1\n", "2\n", "", "":
        (job.folder / "today.csv").write_text("n\n" + rows)
        printed.append(ctl(job, "run", "load.sql", "--quiet"))
    assert ["trash" in text for text in printed] == [False, False, True, False], printed
    assert numbers(restore(job, printed[2])) == [2]
    assert len(entries(job)) == 1


@pytest.mark.parametrize("out", ["folder", "csv"], indirect=True)
def test_a_rebuild_does_not_supersede_earlier_deliveries(out, job):
    job.define({"file": {"path": "in/today.ndjson", "onReplace": "read"}}, out.sink, laterRuns="rebuild")
    for n in 1, 2:
        (job.folder / "in/today.ndjson").write_text(json.dumps({"n": n}) + "\n")
        printed = job.run()
    assert "`laterRuns: incremental` collects them" in printed
    assert numbers(restore(job, printed)) == [1]


def test_a_rollback_keeps_the_rows_of_a_sink_that_is_left_out(job):
    spec = job.define().spec
    spec["sinks"] = [spec.pop("sink"), {"name": "more", "file": {"path": "more/", "format": "ndjson"}}]
    for n in 0, 1:
        job.add([{"n": n}])
        job.run()
        ctl(job, "savepoint", "create", "case", f"after-{n}")
    spec["sinks"].pop()
    assert "sink more: its target is left, and keeps its rows" in job.run("run", "--from-savepoint", "after-0", "--accept-state-loss")
    assert job.numbers() == duckdb.sql(f"SELECT list(n ORDER BY n) FROM '{job.folder}/more/*.ndjson'").fetchall()[0][0] == [0, 1]


def test_plan_lists_removals(job):
    def removals(*flags):
        job.run("validate")
        [plan] = json.loads(subprocess.check_output([PROGRAM, "plan", "p.yaml", "-o", "json", *flags], cwd=job.folder))
        return [(one["order"], one["scope"]) for one in plan["removals"]]

    job.add([{"n": 0}])
    job.define().run()
    assert (removals(), removals("--reset")) == ([], [("reset", "ownOutput")])
    job.run(*RESET)
    assert removals() == []
    job.define(sink={"file": FOLDER["file"] | {"existing": "replace"}})
    assert removals() == [("rebuild", "allRows")]
    assert "the rebuild replaces all rows; superseded output is deleted, and the trash keeps the rest for 30d" in job.run("plan")
    assert "the rebuild replaces all rows" in job.run()
    [summary] = json.loads(subprocess.check_output([PROGRAM, "run", "p.yaml", "-o", "json"], cwd=job.folder))
    assert [(one["order"], one["scope"]) for one in summary["removals"]] == [("rebuild", "allRows")]


def test_plan_shows_a_rollback_without_doing_it(job):
    job.define()
    for n in 0, 1:
        job.add([{"n": n}])
        job.run()
        ctl(job, "savepoint", "create", "case", f"after-{n}")
    assert "the files with the 1 rows written since the savepoint are moved to the trash" in job.run("plan", "--from-savepoint", "after-0")
    job.run()
    assert (job.numbers(), entries(job)) == ([0, 1], [])


@pytest.mark.parametrize("out", ["folder", "csv", "parquet"], indirect=True)
def test_a_truncated_download_does_not_supersede_the_result(out, job):
    job.define({"file": {"path": "in/all.ndjson"}}, out.sink, laterRuns="rebuild")
    for end in 1000, 900, 600:
        (job.folder / "in/all.ndjson").write_text("".join(json.dumps(row) + "\n" for row in numbered(0, end)))
        printed = job.run("run", "--quiet")
        assert bool(printed) == (end == 600)
    assert numbers(restore(job, printed)) == [*range(900)]


def test_a_partition_is_superseded_only_from_the_same_script_and_sources(job):
    def load(script, region):
        (job.folder / script).write_text("COPY (FROM 'in/${params.region}.csv') TO 'lake' (FORMAT parquet, PARTITION_BY (day), OVERWRITE_OR_IGNORE)")
        return ctl(job, "run", script, "--quiet", "--set", f"region={region}")

    for n, region in enumerate(["eu", "us"]):
        (job.folder / f"in/{region}.csv").write_text(f"n,day\n{n},1\n")
    assert load("first.sql", "eu") == load("first.sql", "eu") == ""
    assert numbers(restore(job, load("first.sql", "us"))) == [0]
    assert numbers(restore(job, load("second.sql", "us"))) == [1]


def test_repaired_rows_go_to_the_trash_with_their_partition(job):
    sink = {"file": {"path": "out/", "format": "parquet", "partitionBy": ["day"], "existing": "replacePartitions"}}
    for region, values in ("eu", [1, -2]), ("us", [3]):
        (job.folder / f"in/{region}.ndjson").write_text("".join(json.dumps({"n": n, "day": 1}) + "\n" for n in values))
    job.define({"file": {"path": "in/eu.ndjson"}}, sink, steps=[{"validate": {"rules": {"natural": "n >= 0"}}}]).run()
    job.run("dlq", "replay", "--correct", "n = -n")
    job.spec["source"]["file"]["path"] = "in/us.ndjson"
    assert numbers(restore(job, job.run())) == [1, 2]


def test_a_run_for_another_target_moves_the_earlier_dead_letters_to_the_trash(job):
    def load(day):
        return ctl(job, "run", "load.sql", "--quiet", "--set", f"day={day}")

    (job.folder / "load.sql").write_text("COPY (FROM read_csv('in/${params.day}.csv', types={'n': 'BIGINT'})) TO 'out/${params.day}.csv'")
    (job.folder / "in/1.csv").write_text("n\n" + "1\n" * 300 + "oops\n")
    (job.folder / "in/2.csv").write_text("n\n2\n")
    assert "trash" not in load(1) + load(1)
    [file] = restore(job, load(2)).rglob("*.parquet")
    assert "oops" in str(pyarrow.parquet.ParquetFile(file).read().to_pylist())


def test_a_late_row_moves_its_partition_and_its_dead_letters_to_the_trash(job):
    sink = {"file": {"path": "out/", "format": "parquet", "partitionBy": ["day"], "existing": "replacePartitions"}}
    job.define(sink=sink, steps=[{"validate": {"rules": {"natural": "n >= 0"}}}])
    for _ in range(2):
        overwrite_input(job, [{"n": n, "day": 1} for n in range(-1, 20)])
        assert "trash" not in job.run("run", "--quiet")
    only_input(job, [{"n": 20, "day": 1}, {"n": 21, "day": 2}])
    printed = job.run("run", "--quiet")
    assert "To keep late rows" in printed and "the dead letters of the earlier result" in printed, printed
    assert numbers(restore(job, printed)) == [*range(20)]


def test_a_job_does_not_overwrite_the_files_of_a_namesake_whose_ledger_a_rebuild_has_deleted(job, other):
    sink = {"file": {"path": f"{job.folder}/lake/", "format": "parquet", "partitionBy": ["day"]}}
    job.add([{"n": 8, "day": 1}, {"n": 9, "day": 2}])
    job.define(sink=sink).run()
    (job.folder / "in/all.csv").write_text("n,day\n1,1\n")
    (job.folder / "daily.sql").write_text(DAILY.format("lake", "day", ", OVERWRITE_OR_IGNORE"))
    ctl(job, "run", "daily.sql", "--set", "day=1", "--accept-state-loss")
    other.add([{"n": 2, "day": 2}])
    other.define(sink=sink).fails("ledger-ahead")
    job.add([{"n": 10, "day": 2}])
    job.run()
    assert numbers(job.folder / "lake/day=2") == [9, 10]


@pytest.mark.parametrize("path", ["out/", "out/all.ndjson"])
@pytest.mark.parametrize("loss", ["deleted", "emptied"])
def test_a_result_whose_input_file_is_gone_is_kept_even_after_a_failed_run(path, loss, job):
    job.define(sink={"file": {"path": path, "format": "ndjson"}}, laterRuns="rebuild", dlq={"maxRatio": 0})
    for day in range(5):
        job.add([{"n": day}])
        assert job.run("run", "--quiet") == ""
    monday = min(job.folder.glob("in/*"))
    monday.unlink() if loss == "deleted" else monday.write_text("")
    (job.folder / "in/new.ndjson").write_text('{"n": 5}\nbroken\n')
    job.fails("")
    (job.folder / "in/new.ndjson").write_text('{"n": 5}\n{"n": 6}\n')

    printed = job.run("run", "--quiet")
    assert "Input files of the earlier result are gone" in printed
    assert numbers(restore(job, printed)) == [0, 1, 2, 3, 4]
    assert job.run("run", "--quiet") == ""


BY_DAY = {"file": FOLDER["file"] | {"partitionBy": ["day"], "existing": "replacePartitions"}}


def test_a_job_that_recomputes_the_last_days_needs_no_trash(job):
    job.define(sink=BY_DAY)
    for day in range(4):
        job.add([{"n": day, "day": day}])
        for old in sorted(job.folder.glob("in/*"))[:-2]:
            old.unlink()
        assert job.run("run", "--quiet") == ""


@pytest.mark.parametrize("runs_between", [0, 1, 17])
@pytest.mark.parametrize("late", [[5], [5, 6], [5, 6, 7]])
def test_late_rows_do_not_supersede_a_partition_whose_input_is_archived(runs_between, late, job):
    job.define(sink=BY_DAY)
    for day in 1, 2:
        job.add([{"n": n + 2 * day - 2, "day": day} for n in range(2)])
    job.run()
    min(job.folder.glob("in/*")).unlink()
    for _ in range(runs_between):
        assert job.run("run", "--quiet") == ""
    job.add([{"n": n, "day": 1} for n in late])
    assert numbers(restore(job, job.run("run", "--quiet"))) == [0, 1]
    assert job.run("run", "--quiet") == ""


def test_the_single_file_of_a_rebuild_is_kept_when_the_job_becomes_incremental(job):
    sink = {"path": "out/all.ndjson"}
    job.add(numbered(0, 2))
    job.define(sink={"file": sink}).run()
    only_input(job, numbered(2, 4))
    job.define(sink={"file": sink}, laterRuns="incremental").fails("`replace` removes its rows")
    printed = job.define(sink={"file": sink | {"existing": "replace"}}, laterRuns="incremental").run()
    assert numbers(restore(job, printed)) == [0, 1]


def test_a_renamed_sink_gets_its_old_name_as_advice(job):
    job.add(numbered(0, 2))
    job.define(laterRuns="incremental").run()
    job.spec["sink"]["name"] = "lake"
    job.fails("If `lake` is the same sink, name it `out` again")
    job.spec["sink"]["name"] = "out"
    job.add(numbered(2, 3))
    job.run()
    assert published(job) == [0, 1, 2]


def published(job):
    return sorted(json.loads(line)["n"] for file in job.folder.glob("out/*.ndjson") for line in file.read_text().splitlines())


@pytest.mark.parametrize("advice", ["name", "move"])
def test_a_reset_does_not_double_the_rows_of_a_renamed_sink(advice, job):
    job.add(numbered(0, 2))
    job.define(sink=dict(FOLDER)).run()
    job.spec["sink"]["name"] = "lake"
    job.fails("Name the sink `out` again, or move those rows away", *RESET)
    if advice == "name":
        job.spec["sink"]["name"] = "out"
    else:
        for file in job.folder.glob("out/*.ndjson"):
            file.rename(job.folder / file.name)
    job.run(*RESET)
    assert published(job) == [0, 1]


def test_a_reset_does_not_double_the_rows_of_a_deleted_ledger(job):
    job.define(sink=FOLDER)
    for n in range(3):
        job.add([{"n": n}])
        job.run()
        if n == 1:
            shutil.rmtree(job.folder / "out/_conveyor")
    job.run(*RESET)
    assert published(job) == [0, 1, 2]


@pytest.mark.parametrize("later_runs", ["rebuild", "incremental"])
@pytest.mark.parametrize("path", ["out/", "out/all.ndjson"])
def test_output_that_someone_has_edited_goes_to_the_trash(path, later_runs, job):
    again = ("run", "--quiet") if later_runs == "rebuild" else (*RESET, "--quiet")
    job.add(numbered(0, 2))
    job.define(sink={"file": {"path": path, "format": "ndjson"}}, laterRuns=later_runs).run()
    assert job.run(*again) == ""
    [file] = job.folder.glob("out/*.ndjson")
    file.write_text(file.read_text() + '{"n": 500}\n')

    assert numbers(restore(job, job.run(*again))) == [0, 1, 500]
    assert published(job) == [0, 1]
    assert job.run(*again) == ""


@pytest.mark.parametrize("writer", ["another pipeline", "another value", "another program"])
def test_a_rebuild_supersedes_only_its_own_single_file(writer, job):
    def run(name, region):
        manifest = {
            "apiVersion": "etl.router/v1",
            "kind": "Pipeline",
            "metadata": {"name": name},
            "spec": {
                "mode": "job",
                "params": {"region": {}},
                "source": {"name": "in", "file": {"path": "in/${params.region}.ndjson"}},
                "sink": {"name": "out", "file": {"path": "out/all.ndjson"}},
            },
        }
        (job.folder / "p.yaml").write_text(json.dumps(manifest))
        return ctl(job, "run", "p.yaml", "--quiet", "--set", f"region={region}")

    (job.folder / "in/eu.ndjson").write_text('{"n": 1}\n')
    (job.folder / "in/us.ndjson").write_text('{"n": 2}\n')
    if writer == "another program":
        (job.folder / "out").mkdir(exist_ok=True)
        shutil.copy(job.folder / "in/eu.ndjson", job.folder / "out/all.ndjson")
    else:
        assert run("copy" if writer == "another pipeline" else "sales", "eu") == ""

    printed = run("sales", "us")
    assert "Give each result its own path" in printed
    assert numbers(restore(job, printed)) == [1]
    (job.folder / "in/us.ndjson").write_text('{"n": 3}\n')
    assert run("sales", "us") == "", "its own last result"
    assert run("renamed", "us") == "", "the same bytes"
    assert published(job) == [3]


@pytest.mark.parametrize("sink", [FOLDER, BY_DAY, {"file": {"path": "out/all.ndjson"}}], ids=["folder", "partitions", "file"])
def test_a_delivery_that_overwrites_the_last_one_does_not_supersede_its_rows(sink, job):
    job.define(sink=sink, laterRuns="rebuild")
    for export in range(30), [*range(40)][::-1], [0, *range(6, 45)]:
        overwrite_input(job, [{"n": n, "day": 1} for n in export])
        assert job.run("run", "--quiet") == ""
    overwrite_input(job, [{"n": n, "day": 1} for n in range(45, 90)])
    assert numbers(restore(job, job.run("run", "--quiet"))) == [0, *range(6, 45)]
    assert job.run("run", "--quiet") == ""


@pytest.mark.parametrize("order", ["ASC", "DESC"])
@pytest.mark.parametrize("name", ["recent.csv", "recent.ndjson.gz", "recent.parquet", "pandas.csv"])
def test_the_rows_that_a_rolling_export_has_dropped_go_to_the_trash(name, order, job):
    def deliver(first, end):
        rows = duckdb.sql(f"SELECT 'shop' AS kind, range AS n FROM range({first}, {end}) ORDER BY n {order}")
        path = f"{job.folder}/in/{name}"
        rows.df().to_csv(path) if name == "pandas.csv" else duckdb.sql(f"COPY rows TO '{path}'")
        return job.run("run", "--quiet")

    job.define(source={"file": {"path": f"in/{name}"}}, steps=[{"select": ["n"]}], sink=FOLDER, laterRuns="rebuild")
    assert deliver(1, 100) == deliver(1, 101) == ""
    assert numbers(restore(job, deliver(2, 102))) == [*range(1, 101)]


@pytest.mark.parametrize("rows", [3, 3000])
@pytest.mark.parametrize("name", ["today.csv.gz", "today.ndjson.zst", "today.parquet"])
def test_an_overwritten_delivery_is_noticed_in_any_format_and_size(name, rows, job):
    def deliver(first, end):
        duckdb.sql(f"COPY (SELECT range AS n, 'shop' AS kind FROM range({first}, {end})) TO '{job.folder}/in/{name}'")
        return job.run("run", "--quiet")

    job.define(source={"file": {"path": f"in/{name}"}}, sink=FOLDER, laterRuns="rebuild")
    assert deliver(0, rows) == deliver(0, rows + 1) == ""
    assert numbers(restore(job, deliver(5000, 5001 + rows))) == [*range(rows + 1)]


@pytest.mark.parametrize("target", ["'out.parquet'", "'lake' (FORMAT parquet, OVERWRITE, PARTITION_BY (kind))"])
def test_a_large_parquet_file_is_compared_with_its_earlier_version(target, job):
    def uses_trash(*numbers):
        if numbers:
            duckdb.sql(f"COPY (SELECT range AS n, md5(range::TEXT) AS text FROM range{numbers}) TO '{job.folder}/in/today.parquet'")
        return "trash" in ctl(job, "run", "load.sql", "--quiet")

    (job.folder / "load.sql").write_text(f"COPY (SELECT max(n) AS n, 'shop' AS kind FROM 'in/today.parquet') TO {target}")
    assert not uses_trash(0, 50000) and not uses_trash()
    assert uses_trash(0, 50001) == (target == "'out.parquet'")
    assert not uses_trash(0, 50002)
    assert uses_trash(60000, 120000)


@pytest.mark.parametrize("option", ["", ", OVERWRITE", ", OVERWRITE_OR_IGNORE"])
@pytest.mark.parametrize("loss", ["deleted", "overwritten"])
def test_a_folder_knows_the_input_of_its_result_without_a_data_directory(loss, option, job):
    def deliver(name, first):
        for shop in range(20):
            (job.folder / f"in/{name}-{shop}.csv").write_text(f"n,day\n{first + 2 * shop},1\n{first + 2 * shop + 1},1\n")
        return ctl(job, "sql", f"COPY (FROM 'in/*.csv') TO 'lake' (FORMAT csv, PARTITION_BY (day){option})")

    assert "trash" not in deliver("am", 0) + deliver("pm", 40)
    for file in job.folder.glob("in/*"):
        file.unlink()
    names = ["am", "pm"] if loss == "overwritten" else ["noon", "night"]
    for shop in range(20):
        (job.folder / f"in/{names[0]}-{shop}.csv").write_text(f"n,day\n{100 + 2 * shop},1\n{101 + 2 * shop},1\n")
    assert numbers(restore(job, deliver(names[1], 140))) == [*range(80)]


@pytest.mark.parametrize("when", ["before", "between"])
def test_a_reset_keeps_the_rows_of_others_in_a_single_file(when, job):
    def add_by_hand():
        (job.folder / "out").mkdir(exist_ok=True)
        with (job.folder / "out/all.ndjson").open("a") as file:
            file.write('{"n": 500}\n')

    job.define(sink={"file": {"path": "out/all.ndjson", "existing": "append"}}, laterRuns="incremental")
    for n, moment in enumerate(["before", "between", "later"]):
        if moment == when:
            add_by_hand()
        job.add([{"n": n}])
        job.run()
    job.spec["sink"]["file"]["existing"] = "replace"
    assert numbers(restore(job, job.run(*RESET))) == [0, 1, 2, 500]
    assert published(job) == [0, 1, 2]
    assert job.run(*RESET, "--quiet") == ""


def test_a_corrected_input_after_a_failed_run_needs_no_trash(job):
    job.define(sink={"file": {"path": "out/all.ndjson"}}, dlq={"maxRatio": 0})
    (job.folder / "in/export.ndjson").write_text('{"n": 1}\nbroken\n')
    job.fails("")
    overwrite_input(job, numbered(1, 3))
    assert job.run("run", "--quiet") == ""


def test_a_dead_letter_whose_row_the_next_delivery_lacks_goes_to_the_trash(job):
    job.define(sink={"file": {"path": "out/all.ndjson"}}, steps=[{"validate": {"rules": {"natural": "n >= 0"}}}])
    for rows in [-1, *range(20)], [-2, -1, *range(21)]:
        overwrite_input(job, [{"n": n} for n in rows])
        assert "trash" not in job.run("run", "--quiet")
    job.run("dlq", "replay", "--correct", "n = 100 - n")
    overwrite_input(job, [{"n": n} for n in [-7777, -2, -1, *range(22)]])
    assert "trash" not in job.run("run", "--quiet"), "those rows are repaired"

    overwrite_input(job, [{"n": n} for n in range(30)])
    [file] = restore(job, job.run("run", "--quiet")).rglob("*.parquet")
    assert "-7777" in str(pyarrow.parquet.ParquetFile(file).read().to_pylist())
