"""What a script does to existing output, against DuckDB with the same statements. COPY_SEEDS sets the number of sequences."""

import os
import random
import shutil
import subprocess
from pathlib import Path

import duckdb
import pytest
from rigs import PROGRAM, SEED

DAILY = "COPY (FROM 'today.csv') TO '{}' (FORMAT {}, PARTITION_BY (day, shop){})"


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def run(sql, name="daily.sql", **env):
    Path(name).write_text(sql)
    return subprocess.run([PROGRAM, "run", name], capture_output=True, text=True, timeout=120, env=os.environ | env)


def succeeds(*script):
    done = run(*script)
    assert done.returncode == 0, done.stderr


def today(*rows):
    Path("today.csv").write_text("day,shop,v\n" + "".join(f"2026-01-0{day},{shop},{v}\n" for day, shop, v in rows))


def duckdb_copies(folder, kind, option):
    duckdb.sql(DAILY.format(folder, kind, option))


def rows(folder, kind):
    return sorted(duckdb.sql(f"SELECT day, shop, v FROM read_{kind}('{folder}/day=*/*/*', hive_partitioning = true)").fetchall())


@pytest.mark.parametrize("seed", range(SEED, SEED + int(os.environ.get("COPY_SEEDS", 3))))
def test_nightly_copies_leave_the_rows_that_duckdb_leaves(seed):
    dice, kind = random.Random(seed), ["csv", "parquet", "json"][seed % 3]
    for night in range(8):
        today(*[(dice.randint(1, 3), dice.choice(["a", "b+é c"]), 10 * night + n) for n in range(dice.randint(1, 4))])
        option = dice.choice([", OVERWRITE", *[", OVERWRITE_OR_IGNORE"] * 3])
        duckdb_copies("theirs", kind, option)
        script = DAILY.format("ours", kind, option), dice.choice(["daily.sql", "daily.sql", "backfill.sql"])
        if night == 0:
            duckdb_copies("ours", kind, option)
            continue
        if dice.random() < 0.3:
            run(*script, CONVEYOR_CRASH_AT=dice.choice(["file-publish-after-rename", "file-clean-after-delete", "file-ledger-before-write"]))
        succeeds(*script)
        assert rows("ours", kind) == rows("theirs", kind), (night, script)


def test_partitions_are_recognized_by_their_times_and_in_a_renamed_folder():
    sql = "COPY (SELECT day::timestamp AS day, shop, v FROM 'today.csv') TO 'lake' (FORMAT parquet, PARTITION_BY (day, shop), OVERWRITE_OR_IGNORE)"
    today((1, "a", 1))
    duckdb.sql(sql)
    for v in 2, 2.5:
        today((1, "a", v))
        succeeds(sql)
    os.rename("lake", "moved")
    succeeds(sql.replace("lake", "moved"))
    assert [v for *_, v in rows("moved", "parquet")] == [2.5]


def test_only_overwrite_deletes_other_files_and_collected_partitions():
    note = Path("lake/day=2026-01-01/shop=a/by-hand.csv")
    note.parent.mkdir(parents=True)
    note.write_text("v\n0\n")
    for day in 1, 2:
        today((day, "a", day))
        succeeds(DAILY.format("lake", "csv", ", OVERWRITE_OR_IGNORE"))
    assert "OVERWRITE_OR_IGNORE" in run(DAILY.format("lake", "csv", "")).stderr
    assert [v for *_, v in rows("lake", "csv")] == [0, 1, 2]
    for option in ", OVERWRITE", "":
        succeeds(DAILY.format("lake", "csv", option))
        assert [v for *_, v in rows("lake", "csv")] == [2]


def test_an_option_is_refused_instead_of_ignored():
    today((1, "a", 1))
    done = run("COPY (FROM 'today.csv') TO '.' (PARTITION_BY (day), OVERWRITE)")
    assert done.returncode == 2 and "also uses 'today.csv'" in done.stderr, done.stderr


@pytest.mark.parametrize(("query", "target", "files"), [
    ("SELECT sum(v::int) AS v FROM 'to*.csv'", "'out.csv'", "out.csv"),
    ("SELECT v::int AS v FROM 'today.csv'", "'out.parquet'", "out.parquet"),
    ("SELECT day, v::int AS v FROM read_csv(['to*.csv', 'none.csv'])", "'out' (FORMAT csv, PARTITION_BY (day), OVERWRITE)", "out/day=*/*.csv"),
])
def test_a_failed_script_keeps_its_output(query, target, files):
    sql = f"COPY ({query}) TO {target}"
    Path("none.csv").write_text("day,shop,v\n")
    for good, breaks in enumerate([lambda: os.remove("today.csv"), lambda: today((1, "a", "pending"), (2, "a", 7))]):
        today((1, "a", good))
        succeeds(sql)
        breaks()
        assert [run(sql).returncode != 0 for _ in range(2)] == [True, True]
        assert duckdb.sql(f"SELECT v FROM '{files}'").fetchall() == [(good,)]
    assert subprocess.call([PROGRAM, "dlq", "replay", "-f", "daily.sql"]) != 0
    today((1, "a", 5))
    succeeds(sql)
    assert duckdb.sql(f"SELECT v FROM '{files}'").fetchall() == [(5,)]


def test_a_failed_row_stops_a_total_but_not_a_copy():
    today(*[(1, "a", 1)] * 99, (1, "a", "pending"))
    total = "COPY (SELECT sum(v::int) FROM {}) TO 'out.csv'"
    done = run(total.format("'today.csv'"))
    assert done.returncode == 1 and "ignore_errors = true" in done.stderr and not Path("out.csv").exists(), done.stderr
    succeeds(total.format("read_csv('today.csv', ignore_errors = true)"))
    assert duckdb.sql("FROM 'out.csv'").fetchall() == [(99,)]
    assert "source today.csv" in run("COPY (SELECT v::int FROM 'today.csv') TO 'out.csv'").stderr
    assert "dead letters 1 " in subprocess.run([PROGRAM, "run", "daily.sql", "--quiet"], capture_output=True, text=True, check=True).stderr


def test_a_dry_run_shows_the_result_although_a_row_fails():
    today((1, "a", 4711), (1, "a", "pending"))
    Path("q.sql").write_text("COPY (SELECT sum(v::int) FROM 'today.csv') TO 'out.csv'")
    assert "4711" in subprocess.check_output([PROGRAM, "run", "q.sql", "--dry-run"], text=True)
    assert sorted(os.listdir()) == ["q.sql", "today.csv"]


def test_a_renamed_script_does_not_double_its_partitions():
    today((1, "a", 1))
    succeeds(DAILY.format("lake", "csv", ""))
    Path("lake/notes.txt").touch()
    assert "add OVERWRITE_OR_IGNORE" in run(DAILY.format("lake", "csv", ""), "new.sql").stderr
    assert subprocess.call([PROGRAM, "run", "new.sql", "--reset"]) == 2
    succeeds(DAILY.format("lake", "csv", ", OVERWRITE_OR_IGNORE"), "new.sql")
    assert len(rows("lake", "csv")) == 1 and Path("lake/notes.txt").exists()
    succeeds(DAILY.format("lake", "csv", ", OVERWRITE"), "newer.sql")
    assert len(rows("lake", "csv")) == 1


def test_a_script_that_duckdb_has_run_does_not_double_its_partitions():
    sql = DAILY.format("lake", "csv", "")
    today((1, "a", 1))
    duckdb.sql(sql)
    today((2, "a", 2))
    succeeds(sql)
    today((1, "a", 3))
    for done in run(sql), run(sql):
        assert done.returncode != 0 and "add OVERWRITE_OR_IGNORE" in done.stderr, done.stderr
    assert [v for *_, v in rows("lake", "csv")] == [1, 2]
    succeeds(DAILY.format("lake", "csv", ", OVERWRITE_OR_IGNORE"))
    assert [v for *_, v in rows("lake", "csv")] == [3, 2]


def incremental(job, path):
    sink = {"file": {"path": path, "format": "csv", "partitionBy": ["day", "shop"]}}
    return job.define(sink=sink, laterRuns="incremental")


def test_an_incremental_job_adds_to_a_partition_in_place_of_append(job):
    today((1, "a", 1))
    assert "`laterRuns: incremental`" in run(DAILY.format("lake", "csv", ", APPEND")).stderr
    for v in 1, 2:
        job.add([{"day": 1, "shop": "a", "v": v}])
        incremental(job, "lake/").run()
    assert rows(job.folder / "lake", "csv") == [(1, "a", 1), (1, "a", 2)]


def test_a_new_path_keeps_the_output_of_a_lost_data_directory(job):
    job.add([{"day": 1, "shop": "a", "v": 1}])
    incremental(job, "lake/").run()
    shutil.rmtree(job.folder / ".conveyor")
    next(job.folder.glob("in/*")).unlink()
    job.add([{"day": 2, "shop": "a", "v": 2}])
    job.fails("give the sink a new path")
    incremental(job, "new/").run()
    assert [rows(job.folder / path, "csv") for path in ("lake", "new")] == [[(1, "a", 1)], [(2, "a", 2)]]
