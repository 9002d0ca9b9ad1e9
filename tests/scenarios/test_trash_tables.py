"""Rows that a rebuild or a reset removes from a table go to the trash, unless they are superseded."""

import json
import re
import shutil
import urllib.request

import pyarrow
import pytest
from outputs import TABLES
from rigs import PASSWORD, numbered
from test_trash import RESET, ctl, entries, only_input, overwrite_input

each_table = pytest.mark.parametrize("out", TABLES, indirect=True)


@pytest.fixture
def trashed(out, request):
    """Runs the SQL that a command has printed, and returns the numbers."""

    def run(printed):
        sql = re.search(r"SELECT \* FROM [^`\n]*", printed)[0]
        if "iceberg" in out.sink:
            rows = request.getfixturevalue("lake").table().scan(snapshot_id=int(sql.split()[-1])).to_arrow()
            return sorted(rows["n"].to_pylist())
        execute = request.getfixturevalue("ch") if "clickhouse" in out.sink else request.getfixturevalue("pg").execute
        return sorted(n for (n,) in execute(f"SELECT n FROM ({sql}) kept"))

    return run


def daily(job, sink, day, **spec):
    """A parameter selects the day if the sink has `existing`, and otherwise an edit of the path."""
    (job.folder / f"in/{day}.ndjson").write_text(json.dumps({"n": day}) + "\n")
    if any("existing" in settings for settings in sink.values()):
        spec |= {"params": {"day": {"type": "int64"}}, "values": {"day": day}}
        day = "${params.day}"
    return job.define({"file": {"path": f"in/{day}.ndjson"}}, sink, laterRuns="rebuild", **spec).run("run", "--quiet")


@each_table
@pytest.mark.parametrize("more", [{}, {"existing": "replace"}])
def test_a_run_for_another_day_keeps_the_first(out, more, trashed, job):
    sink = out.having(**more)
    assert daily(job, sink, 1) == ""
    shutil.rmtree(job.folder / ".conveyor")
    assert daily(job, sink, 1) == ""
    printed = daily(job, sink, 2)
    assert (len(printed.splitlines()), trashed(printed), out.numbers()) == (1, [1], [2])

    [entry] = entries(job)
    assert (entry["cause"], entry["rows"]) == ("rebuild", 1)
    assert trashed(ctl(job, "trash", "restore", entry["id"])) == [1]
    assert "has rows of a table" in ctl(job, "trash", "restore", entry["id"], "--to", "back", fails=True)
    ctl(job, "trash", "purge", entry["id"], "-f", "p.yaml")
    assert (entries(job), out.numbers()) == ([], [2])


@each_table
def test_a_broken_download_does_not_destroy_the_table(out, trashed, job):
    job.define(sink=out.having(existing="replace"))
    for end in 1, 2:
        overwrite_input(job, numbered(0, end))
        assert job.run("run", "--quiet") == ""
    only_input(job, [{"error": "quota"}])
    assert trashed(job.run()) == [0, 1]


@each_table
@pytest.mark.parametrize("more", [{}, {"existing": "replace"}])
def test_a_copy_of_a_project_does_not_destroy_the_first_ones_rows(out, more, trashed, job, other):
    for n, project in enumerate([job, other]):
        project.add([{"n": n}])
        printed = project.define(sink=out.having(**more), laterRuns="rebuild").run()
    assert trashed(printed) == [0]


@each_table
def test_a_reset_moves_the_rows_of_a_table_to_the_trash(out, trashed, job):
    job.add(numbered(0, 2))
    job.define(sink=out.sink).run()
    assert (trashed(job.run(*RESET)), out.numbers()) == ([0, 1], [0, 1])
    only_input(job, [{"n": 2}])
    job.fails("--accept-state-loss moves them to the trash", *RESET)
    assert (trashed(job.run(*RESET, "--accept-state-loss")), out.numbers()) == ([0, 1], [2])


@pytest.mark.parametrize("out", ["ch", "lake"], indirect=True)
def test_a_reset_keeps_a_partition_that_another_pipeline_has_replaced_with_as_many_rows(out, trashed, job, other, request):
    if "clickhouse" in out.sink:
        request.getfixturevalue("ch")("CREATE TABLE t (n Int64) ENGINE = MergeTree PARTITION BY n % 3 ORDER BY n")
    partitions = {"partitionBy": ["truncate(10, n)"]} if "iceberg" in out.sink else {}
    job.add([{"n": 0}, {"n": 10}, {"n": 20}])
    job.define(sink=out.having(**partitions)).run()
    other.add([{"n": 3}])
    other.name = "other"
    other.define(sink=out.having(existing="replacePartitions", **partitions)).run()
    assert out.numbers() == [3, 10, 20]
    assert (trashed(job.run(*RESET)), out.numbers()) == ([3, 10, 20], [0, 10, 20])


def test_a_reset_keeps_a_row_that_was_edited_by_hand(pg, job):
    job.add([{"n": 1}])
    job.define(sink=in_postgres(pg)).run()
    pg.execute("UPDATE t SET n = 2")
    job.run(*RESET)
    [entry] = entries(job)
    assert pg.execute(entry["query"]).fetchall() == [(2,)]


@each_table
def test_a_rebuild_from_its_own_table_keeps_the_row_that_fails(out, trashed, job, request):
    job.add(numbered(0, 3))
    job.define(sink=out.having(existing="replace")).run()
    source = out.sink
    if "postgres" in source:
        request.getfixturevalue("pg").execute("CREATE VIEW all_rows AS TABLE t")
        source = {"postgres": {"url": source["postgres"]["url"], "password": PASSWORD, "query": "TABLE all_rows"}}
    job.define(source, out.having(existing="replace"), steps=[{"validate": {"rules": {"positive": "n > 0"}}}])
    if "iceberg" in source:
        return job.fails("reads", "run")
    job.run()
    job.spec["steps"][0]["validate"]["rules"]["positive"] = "n > 1"
    assert (trashed(job.run()), out.numbers()) == ([1, 2], [2])


@pytest.mark.parametrize("out", ["pg", "ch"], indirect=True)
def test_later_runs_apply_the_retention(out, job):
    for day in 1, 2:
        daily(job, out.sink, day)
    assert len(entries(job)) == 1
    assert daily(job, out.sink, 1, trash={"keep": "0s"}) == ""
    assert entries(job) == []


def test_an_iceberg_sink_does_not_expire_a_snapshot_in_the_trash(lake, job):
    for day in 1, 2, 2, 2:
        daily(job, lake.at(maintenance={"keepSnapshots": "1ms"}), day)
    [entry] = entries(job)
    assert lake.table().scan(snapshot_id=int(entry["query"].split()[-1])).to_arrow()["n"].to_pylist() == [1]
    assert len(lake.table().snapshots()) == 3


def purge(job, *chosen, fails=False):
    return ctl(job, "trash", "purge", *(entry["id"] for entry in chosen), "-f", "p.yaml", fails=fails)


def snapshot_of(entry):
    return int(entry["query"].split()[-1])


def point(lake, name, kind, snapshot):
    """Sets a branch or a tag as another engine does, and not through the sink's proxy."""
    update = {"action": "set-snapshot-ref", "ref-name": name, "type": kind, "snapshot-id": snapshot}
    url = f"http://127.0.0.1:{lake.port}/v1/namespaces/{lake.namespace}/tables/t"
    body = json.dumps({"requirements": [], "updates": [update]}).encode()
    urllib.request.urlopen(urllib.request.Request(url, body, {"content-type": "application/json"})).close()


def at_reference(lake, name):
    return lake.table().scan().use_ref(name).to_arrow()["n"].to_pylist()


def test_a_purge_spares_what_a_rollback_a_tag_or_another_entry_needs(lake, job):
    for day in 1, 2:
        daily(job, lake.at(), day)
    [first] = entries(job)
    point(lake, "audit", "tag", snapshot_of(first))
    assert "Drop `audit`" in purge(job, first, fails=True) and at_reference(lake, "audit") == [1]
    lake.table().manage_snapshots().remove_tag("audit").commit()
    point(lake, "main", "branch", snapshot_of(first))
    assert "iceberg-snapshot-in-use" in purge(job, first, fails=True) and lake.numbers() == [1]

    daily(job, lake.at(), 3)
    [_, second] = entries(job)
    assert f"trash purge {first['id']} {second['id']}" in purge(job, second, fails=True)
    purge(job, first)
    assert entries(job) == [second]
    assert lake.table().scan(snapshot_id=snapshot_of(second)).to_arrow()["n"].to_pylist() == [1]

    point(lake, "main", "branch", snapshot_of(second))
    lake.table().append(pyarrow.table({"n": [4]}))
    purge(job, second)
    assert (entries(job), lake.numbers()) == ([], [1, 4])


@pytest.mark.parametrize("version", [2, 3])
def test_a_purge_leaves_the_entry_before_it(version, lake, job):
    sink = lake.at(formatVersion=version, maintenance={"keepSnapshots": "1ms"})
    for day in 1, 2, 3:
        daily(job, sink, day)
    first, second = entries(job)
    [purged] = lake.table().scan(snapshot_id=snapshot_of(second)).plan_files()
    purge(job, second)
    assert not lake.table().io.new_input(purged.file.file_path).exists()
    daily(job, sink, 3)
    assert (entries(job), lake.numbers()) == ([first], [3])
    assert lake.table().scan(snapshot_id=snapshot_of(first)).to_arrow()["n"].to_pylist() == [1]


@pytest.mark.parametrize(("name", "kind", "by"), [("new", "tag", "purge"), ("old", "branch", "purge"), ("main", "branch", "purge"), ("new", "branch", "expiry")])
def test_a_reference_that_is_set_during_a_removal_keeps_its_rows(name, kind, by, lake, job):
    def before_removal(request, body):
        if b"remove-snapshots" in body and pending:
            point(lake, name, kind, pending.pop())
        return lake.forward(request, body)

    pending = []
    lake.intercept(before_removal)
    daily(job, lake.at(), 1)
    pending.append(lake.table().current_snapshot().snapshot_id)
    if by == "expiry":
        daily(job, lake.at(maintenance={"keepSnapshots": "1ms"}), 2, trash={"keep": "0s"})
    else:
        daily(job, lake.at(), 2)
        point(lake, "old", "branch", lake.table().current_snapshot().snapshot_id)
        assert "iceberg-snapshot-in-use" in purge(job, *entries(job), fails=True)
    assert (pending, at_reference(lake, name), lake.numbers()) == ([], [1], [1 if name == "main" else 2])


def in_postgres(pg, **more):
    return {"postgres": {"url": pg.url, "password": PASSWORD, "table": "t", **more}}


def test_an_upserting_rebuild_keeps_other_columns_and_trashes_other_keys(pg, job):
    pg.execute("CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY, n int PRIMARY KEY, v int, note text)")
    job.add([{"n": 1, "v": 1}, {"n": 2, "v": 1}])
    job.define(sink=in_postgres(pg, mode="upsert"), laterRuns="rebuild").run()
    pg.execute("UPDATE t SET note = 'audited'")
    assert job.run("run", "--quiet") == ""
    only_input(job, [{"n": 2, "v": 2}])
    job.run()
    [entry] = entries(job)
    assert pg.execute("TABLE t").fetchall() == [(2, 2, 2, "audited")]
    assert pg.execute(entry["query"]).fetchall() == [(1, 1, 1, "audited")]


def test_rows_that_were_added_by_hand_go_to_the_trash(pg, job):
    pg.execute("CREATE TABLE t (n int)")
    job.add([{"n": 1}])
    job.define(sink=in_postgres(pg, existing="replace"))
    for n in 8, 9:
        pg.execute(f"INSERT INTO t VALUES ({n})")
        job.run()
        assert (n,) in pg.execute(entries(job)[-1]["query"]).fetchall()


def test_a_sink_with_existing_adds_no_table_to_a_publication(pg, job):
    pg.execute("CREATE TABLE t (n int PRIMARY KEY); CREATE PUBLICATION everything FOR ALL TABLES")
    job.add([{"n": 1}])
    for _ in range(2):
        assert job.define(sink=in_postgres(pg, existing="replace")).run("run", "--quiet") == ""
    assert pg.execute("SELECT tablename FROM pg_publication_tables").fetchall() == [("t",)]


def test_default_privileges_do_not_open_the_trash(pg, job):
    daily(job, in_postgres(pg), 1)
    pg.execute("ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC, pg_monitor")
    daily(job, in_postgres(pg), 2)
    table = entries(job)[0]["query"].split()[-1]
    assert pg.execute("SELECT has_table_privilege('pg_monitor', %s, 'SELECT')", [table]).fetchone() == (False,)


@pytest.mark.parametrize("obstacle", ["publication", "privilege"])
def test_a_database_without_room_for_a_trash_warns_unless_the_manifest_asks_for_one(obstacle, pg, job):
    pg.execute("CREATE TABLE t (n int PRIMARY KEY)")
    sink = in_postgres(pg)
    daily(job, sink, 1)
    if obstacle == "publication":
        pg.execute("CREATE PUBLICATION everything FOR ALL TABLES")
    else:
        role = pg.info.dbname
        pg.execute(f"CREATE ROLE {role} LOGIN PASSWORD 'conveyor'; GRANT ALL ON ALL TABLES IN SCHEMA public TO {role}")
        pg.execute("REVOKE CREATE ON SCHEMA public FROM PUBLIC")
        sink["postgres"]["url"] = pg.url.replace("postgres@", f"{role}@")
    with pytest.raises(AssertionError, match="trash-unavailable"):
        daily(job, sink, 2, trash={"keep": "1d"})
    assert pg.execute("SELECT n FROM t").fetchall() == [(1,)]
    assert obstacle in daily(job, sink, 2)
    assert pg.execute("SELECT n FROM t").fetchall() == [(2,)]


@pytest.mark.parametrize("storage", ["MergeTree ORDER BY n TTL toDate('2100-01-01') + n", "Log"])
def test_clickhouse_keeps_the_rows_of_any_engine_and_without_a_ttl(storage, ch, job):
    ch(f"CREATE TABLE t (n Int64) ENGINE = {storage}")
    job.add([{"n": 1}])
    job.define(sink=ch.at()).run()
    only_input(job, [{"n": 2}])
    job.run(*RESET, "--accept-state-loss")
    [entry] = entries(job)
    assert (ch(entry["query"]), ch.numbers()) == ([[1]], [2])
    assert "TTL" not in json.dumps(ch(f"SHOW CREATE TABLE {entry['query'].split()[-1]}"))


def test_rows_that_a_row_policy_hides_are_rows_too(ch, job, other):
    ch("DROP DATABASE IF EXISTS tenants SYNC")
    ch("CREATE DATABASE tenants")
    ch("CREATE TABLE tenants.t (n Int64) ENGINE = MergeTree PARTITION BY n % 2 ORDER BY n")
    ch("CREATE TABLE tenants.log (n Int64) ENGINE = Log")
    ch("INSERT INTO tenants.t VALUES (1), (2)")
    hidden = {"user": "tenant", "table": "tenants.t"}
    job.add([{"n": 10}])
    job.define(sink=ch.at(**hidden), laterRuns="rebuild").fails("target-exists")
    for existing, kept, left in ("replacePartitions", [2], [1, 10]), ("replace", [1, 10], [10]):
        printed = job.define(sink=ch.at(**hidden, existing=existing), laterRuns="rebuild").run()
        trash = re.search(r"SELECT \* FROM ([^`]*)", printed)[1]
        assert (ch.numbers(trash), ch.numbers("tenants.t")) == (kept, left)

    other.name = "other"
    other.add([{"n": 1}])
    other.define(sink=ch.at(user="tenant", table="tenants.log")).run()
    other.fails("a row policy hides", *RESET)
    assert ch.numbers("tenants.log") == [1]
    other.define(sink=ch.at(table="tenants.log")).run(*RESET)
    assert ch.numbers("tenants.log") == [1]


@pytest.mark.parametrize("mode", ["alter_update", "lightweight_update_force"])
def test_rows_that_a_lightweight_delete_has_left_in_their_parts_are_none(mode, ch, job):
    ch("CREATE TABLE t (n Int64) ENGINE = MergeTree ORDER BY n SETTINGS enable_block_number_column = 1, enable_block_offset_column = 1")
    ch("INSERT INTO t VALUES (1), (2)")
    ch(f"DELETE FROM t WHERE n > 0 SETTINGS lightweight_delete_mode = '{mode}'")
    job.add([{"n": 3}])
    assert job.define(sink=ch.at(), laterRuns="rebuild").run("run", "--quiet") == ""
    assert ch.numbers() == [3]


def test_a_merged_table_does_not_hide_the_row_of_another_writer(ch, job):
    ch("CREATE TABLE t (n Int64, v Int64) ENGINE = SummingMergeTree ORDER BY n")
    job.add([{"n": 1, "v": 1}] * 3)
    job.define(sink=ch.at(), laterRuns="rebuild").run()
    assert job.run("run", "--quiet") == ""
    ch("INSERT INTO t VALUES (2, 1)")
    job.fails("target-exists")


@each_table
def test_a_truncated_download_does_not_supersede_the_table(out, trashed, job):
    job.define(sink=out.having(existing="replace"))
    for end in 100, 90, 60:
        overwrite_input(job, numbered(0, end))
        printed = job.run("run", "--quiet")
        assert bool(printed) == (end == 60)
    assert trashed(printed) == [*range(90)]


@pytest.mark.parametrize("out", ["ch", "lake"], indirect=True)
def test_a_late_row_or_another_pipeline_moves_a_partition_to_the_trash(out, trashed, job, request):
    if "clickhouse" in out.sink:
        request.getfixturevalue("ch")("CREATE TABLE t (n Int64, day Int64) ENGINE = MergeTree PARTITION BY day ORDER BY n")
    job.define(sink=out.having(existing="replacePartitions", **({"partitionBy": ["day"]} if "iceberg" in out.sink else {})))
    for _ in range(2):
        overwrite_input(job, [{"n": n, "day": 1} for n in range(20)])
        assert job.run("run", "--quiet") == ""
    only_input(job, [{"n": 20, "day": 1}, {"n": 21, "day": 2}])
    assert (trashed(job.run("run", "--quiet")), out.numbers()) == ([*range(20)], [20, 21])
    job.name = "other"
    assert trashed(job.run("run", "--quiet")) == [20, 21]


@pytest.mark.parametrize("later_runs, flags", [("rebuild", ()), ("incremental", ("--reset",))])
def test_values_that_someone_else_has_entered_are_not_superseded(later_runs, flags, job, pg):
    pg.execute("CREATE TABLE t (id serial, n int, loaded timestamptz DEFAULT now(), note text)")
    job.add(numbered(0, 3))
    job.define(sink={"postgres": {"url": pg.url, "password": PASSWORD, "table": "t"}}, laterRuns=later_runs).run()
    # A reset always uses the trash.
    assert bool(job.run("run", "--quiet", *flags)) == bool(flags)
    pg.execute("UPDATE t SET note = 'checked' WHERE n = 1")
    query = re.search(r"SELECT \* FROM [^`]*", job.run("run", *flags))[0]
    assert pg.execute(f"SELECT n, note FROM ({query}) kept WHERE note IS NOT NULL").fetchall() == [(1, "checked")]


@each_table
def test_a_result_whose_input_file_is_gone_is_kept(out, trashed, job):
    job.define(sink=out.sink, laterRuns="rebuild").add([{"n": 1}])
    assert job.run("run", "--quiet") == ""
    only_input(job, [{"n": 2}])
    assert (trashed(job.run("run", "--quiet")), out.numbers()) == ([1], [2])
    job.add([{"n": 3}])
    assert job.run("run", "--quiet") == ""
