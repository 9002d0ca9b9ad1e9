"""What scripts have beyond queries: parameters, options of readers, DESCRIBE, their manifests, and `conveyorctl sql`."""

import os
import pty
import re
import subprocess
from pathlib import Path

import pytest
from answers import difference
from rigs import PROGRAM
from sql_scripts import script


@pytest.fixture(autouse=True)
def files(db):
    Path("bare.csv").write_text("1,007,2.50\n2,008,3.25\n")
    Path("us.csv").write_text("id,day,id\n1,12/01/2025,NA\n2,01/02/2026,4\n")
    Path("old.csv").write_bytes("title\nname;price\nJosé;1,5\n".encode("latin-1"))


def printed(job, text, *flags):
    done = script(job, text, *flags)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()[1:]


def test_options_of_readers_and_the_printed_manifest_give_duckdbs_rows(job, db):
    queries = [
        "SELECT column0, column2 FROM read_csv('bare.csv', header = false, types = {'column2': 'DECIMAL(9, 2)'})",
        "SELECT b, a / 2 FROM read_csv('bare.csv', header = true, columns = {'a': 'INTEGER', 'b': 'VARCHAR', 'c': 'DOUBLE'}) t",
        "SELECT day, id_1, filename LIKE '%us.csv' FROM read_csv('us.csv', dateformat = '%m/%d/%Y', nullstr = ['NA', '-'], filename = true)",
        "FROM read_csv('bare.csv', header = false, all_varchar = true)", "FROM read_csv('us.csv', all_varchar = true)",
        "SELECT us.id, 'us.csv' FROM old, 'us.csv'", "SELECT hour(TIMESTAMPTZ '2026-01-01 00:00:00Z')",
    ]
    start = "SET TimeZone = 'Asia/Tokyo'; DROP TABLE IF EXISTS old;\n"
    start += "CREATE TABLE IF NOT EXISTS old AS FROM read_csv('old.csv', skip = 1, delim = ';', encoding = 'latin-1', decimal_separator = ',');\n"
    text = start + "".join(f"COPY ({sql}) TO 'out/{n}.parquet';\n" for n, sql in enumerate(queries))
    Path("same.yaml").write_text(re.search(r"(?ms)^apiVersion.*?^$", script(job, text, verb="plan").stdout)[0])
    db.execute(start)
    for file in "report.sql", "same.yaml":
        subprocess.run([PROGRAM, "run", file], check=True)
        for n, sql in enumerate(queries):
            assert not difference(db.sql(f"FROM 'out/{n}.parquet'").fetchall(), db.sql(sql).fetchall()), (file, sql)
            os.remove(f"out/{n}.parquet")


@pytest.mark.parametrize(("file", "value", "expected"), [("bare.csv", "count(*)", "2"), ("us.csv", "max(day)", "2026-02-01")])
def test_advice_is_in_the_syntax_of_a_script(file, value, expected, job):
    said = script(job, f"SELECT {value} FROM '{file}'").stderr
    reader = re.search(r"`(read_csv\(….*?)`", said)[1].replace("…", f"'{file}'")
    assert printed(job, f"SELECT {value} FROM {reader}") == [expected] and not re.search(r"\w-[0-9a-f]{4}\b", said.split("pipeline ")[0]) and "one-row" not in said, said


def test_short_forms_of_duckdb(job):
    assert printed(job, "SELECT count(*) FILTER (id > 1), max(DATE '2026-12-31' - INTERVAL (30) DAY)::DATE FROM 'us.csv'") == ["1,2026-12-01"]


def test_spaces_around_the_names_of_a_header(job):
    Path("padded.csv").write_text("id ,name \n1,a\n")
    assert printed(job, "SELECT id, t.name FROM 'padded.csv' t") == ["1,a"]


def test_parameters_are_values(job):
    text = "COPY (SELECT $note AS a, 1-$n AS b, '$n' AS c FROM '${params.file}.csv' WHERE id > getvariable('n') LIMIT ${params.rows}) TO 'out/${params.file}.csv' -- $none"
    note = "x'); COPY $n ${params.n} --"
    values = ["--set", f"note={note}", "--set", "n=-1", "--set", "rows=1"]
    assert "give `--set file=VALUE`" in script(job, text, *values).stderr
    assert "another folder" in script(job, text, *values, "--set", "file=../us").stderr
    printed(job, text, *values, "--set", "file=us")
    assert Path("out/us.csv").read_text() == f"a,b,c\n{note},2,$n\n"
    assert "report.sql:2:7" in script(job, "SELECT 1,\n  $n, typo, $n", "--set", "n=1000").stderr


def test_limit_and_describe_do_not_read_all_input(job, db):
    db.execute("COPY (SELECT range AS n, DATE '2026-01-01' AS day, [0.5::DECIMAL(4, 1)] AS parts FROM range(500000)) TO 'large.parquet'")
    for text, expected in [
        ("SELECT n FROM 'large.parquet' WHERE n % 5 = 1 LIMIT 2 OFFSET 1", ["6", "11"]),
        ("DESCRIBE 'large.parquet'", ["n,BIGINT", "day,DATE", 'parts,"DECIMAL(4,1)[]"']),
        ("DESCRIBE SELECT avg(n) AS m FROM 'large.parquet'", ["m,DOUBLE"]),
    ]:
        done = script(job, text, "--parallelism", "1")
        assert done.stdout.splitlines()[1:] == expected and int(re.search(r"large.parquet\D+(\d+)", done.stderr)[1]) < 100000, done.stderr


def test_the_sql_command_prints_and_leaves_no_file(job, monkeypatch):
    def sql(*words, **streams):
        return subprocess.run([PROGRAM, "sql", *words], **{"stdout": subprocess.PIPE, **streams}, stderr=subprocess.PIPE, text=True, timeout=120)

    monkeypatch.setenv("TMPDIR", str(job.folder))
    before = sorted(job.folder.rglob("*"))
    done = sql("SELECT $n / 2 AS half, age(DATE '2026-03-05', DATE '2025-01-01') AS age", "--set", "n=7")
    assert (done.returncode, done.stdout, done.stderr) == (0, "half,age\n3.5,1 year 2 months 4 days\n", "")
    screen, terminal = pty.openpty()
    assert sql("-", input="SELECT id, day FROM 'us.csv' ORDER BY 1", stdout=terminal).returncode == 0
    assert re.search(r"│ +2 ┆ 01/02/2026 │\s+└.*\s+2 rows", os.read(screen, 4096).decode())
    done = sql("SELECT nothing FROM 'us.csv'")
    assert done.returncode == 2 and "--> query:1:8" in done.stderr, done.stderr
    done = sql("SELECT 1 // range FROM range(100)")
    assert done.returncode == 1 and "division by zero" in done.stderr and "dlq show" not in done.stderr, done.stderr
    done = sql("--quiet", "SELECT 1 // range FROM range(100) -- ignore_errors")
    assert (done.returncode, done.stdout) == (1, "") and "rows-left-out" in done.stderr and "dlq show" not in done.stderr, done.stderr
    done = sql("SELECT sum(1 // range) FROM range(100)")
    assert (done.returncode, done.stdout) == (1, "")
    assert sorted(job.folder.rglob("*")) == before


def test_structs_and_unpivot_give_duckdbs_columns_and_rows(job, db):
    Path("n.ndjson").write_text('{"id":1,"a":{"id":7,"geo":{"x":1,"it\'s":2}},"l":[{"p":1,"q":{"r":"u"}},{"p":2}]}\n{"id":2,"a":null,"l":[]}\n')
    Path("m.csv").write_text("id,Jan,feb,note\n1,10,2.5,x\n2,,3,y\n")
    Path("wide.csv").write_text("".join(f"d{n}," for n in range(400)) + "id\n" + "".join(f"{n}," for n in range(400)) + "a\n")
    items = ["id, a.*", "a.* EXCLUDE (geo)", "unnest(a.geo)", "unnest(a, recursive := true)", "id, unnest(l, recursive := true)"]
    queries = [f"SELECT {item} FROM 'n.ndjson'" for item in items] + [
        "SELECT e.* FROM (SELECT unnest(l) AS e FROM 'n.ndjson')", "SELECT id, e.* FROM 'n.ndjson', unnest(l) AS u(e)",
        "UNPIVOT 'm.csv' ON jan, feb", "UNPIVOT (FROM 'm.csv') ON COLUMNS(* EXCLUDE (id, note)) INTO NAME month VALUE sales ORDER BY sales LIMIT 2",
        "WITH t AS (FROM 'm.csv') UNPIVOT t ON COLUMNS('^[Jf]')", "UNPIVOT 'm.csv' ON jan::VARCHAR, note",
        "FROM 'm.csv' UNPIVOT INCLUDE NULLS (v FOR n IN (jan AS first, feb)) WHERE id = 2", "UNPIVOT 'wide.csv' ON * EXCLUDE (id)",
        r"SELECT parse_filename(p) AS a, parse_filename(p, true) AS b FROM (VALUES ('a/b.c.d'), ('C:\x\y'), ('a/'), (NULL)) t(p)",
    ]
    printed(job, "".join(f"COPY ({sql}) TO 'out/{n}.parquet';\n" for n, sql in enumerate(queries)))
    for n, sql in enumerate(queries):
        ours, theirs = db.sql(f"FROM 'out/{n}.parquet'"), db.sql(f"FROM ({sql})")
        assert ours.columns == theirs.columns and not difference(ours.fetchall(), theirs.fetchall()), sql


def test_a_padded_header_as_a_partition(job):
    Path("padded.csv").write_text("Bank ,State \nA,AL\n")
    text = "COPY (FROM read_csv('padded.csv'{})) TO 'banks' (FORMAT parquet, PARTITION_BY (State))"
    printed(job, text.format(", " + re.search(r"`([^`]+)` in read_csv", script(job, text.format("")).stderr)[1]))
    assert list(Path("banks/State=AL").glob("*.parquet"))


def test_a_date_plus_a_time_of_day_is_local(job):
    Path("log.csv").write_text("d,t\n2017-03-01,01:00:00\n")
    assert "AS TIME)" in script(job, "SELECT d + t FROM 'log.csv'").stderr
    text = "SET TimeZone = 'Europe/Berlin'; SELECT d + CAST(t AS TIME) AS x, hour(t::TIME + d) AS h FROM 'log.csv'"
    assert printed(job, text) == ["2017-03-01T01:00:00,1"]


def test_the_advice_for_a_json_array(job):
    view = "CREATE VIEW t AS SELECT 1 AS a, 'x' AS b;"
    said = script(job, view + "COPY t TO 'out.json' (ARRAY true)").stderr
    printed(job, view + re.search(r"write (COPY .*)", said)[1])
    assert Path("out.json").read_text() == '[{"a":1,"b":"x"}]\n'
