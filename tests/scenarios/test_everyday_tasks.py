"""Common tasks with files work, or the advice of their first message does."""

import gzip
import json
import subprocess

import pytest
from rigs import PROGRAM

NOTES = [{"n": 1, "note": 'a\n"b"\r\nc'}, {"n": 2, "note": None}]
CRLF = b'n,note\r\n1,"a\n""b""\r\nc"\r\n2,\r\n'


def sql(job, text):
    done = subprocess.run([PROGRAM, "sql", text], cwd=job.folder, capture_output=True, text=True, timeout=120)
    return done.stderr if done.returncode else done.stdout


@pytest.mark.parametrize(("name", "unpack"), [("o.csv", bytes), ("o.csv.gz", gzip.decompress)])
def test_crlf_ends_records_and_leaves_values_alone(name, unpack, job):
    job.add(NOTES)
    job.define(sink={"file": {"path": name, "lineEnds": "crlf"}}).run()
    assert unpack((job.folder / name).read_bytes()) == CRLF


def test_line_ends_must_fit_the_format_and_the_file_to_append_to(job):
    job.add(NOTES)
    job.define(sink={"file": {"path": "o.parquet", "lineEnds": "crlf"}}).fails("only to CSV")
    (job.folder / "o.csv").write_bytes(b"n,note\r\n")
    sink = {"path": "o.csv", "existing": "append"}
    job.define(sink={"file": sink}).fails("`lineEnds: crlf`")
    job.define(sink={"file": sink | {"lineEnds": "crlf"}}).run()
    assert (job.folder / "o.csv").read_bytes() == CRLF


def test_copy_takes_new_line_and_advises_strftime(job):
    (job.folder / "a.csv").write_text("n,day\n1,2024-01-31\n")
    select = "SELECT * REPLACE (strftime(day, '%d/%m/%Y') AS day)"
    assert select in sql(job, "COPY (FROM 'a.csv') TO 'o.csv' (DATEFORMAT '%d/%m/%Y')")
    sql(job, rf"COPY ({select} FROM 'a.csv') TO 'o.csv' (NEW_LINE '\r\n')")
    assert (job.folder / "o.csv").read_bytes() == b"n,day\r\n1,31/01/2024\r\n"


def test_over_says_how_to_replace_a_column(job):
    def fill(name):
        return {"over": {"orderBy": "n", "compute": {name: "last_value(v IGNORE NULLS)"}}}

    job.add([{"n": 1, "v": 7}, {"n": 2}])
    job.define(steps=[fill("v")]).fails(r'`new_v`, and add the steps `compute: {v: "\"new_v\""}` and `drop: [new_v]`')
    job.define(steps=[fill("new_v"), {"compute": {"v": '"new_v"'}}, {"drop": ["new_v"]}]).run()
    assert job.rows() == [{"n": 1, "v": 7}, {"n": 2, "v": 7}]


def test_a_sql_type_name_in_parse_is_one_error(job):
    def define(name):
        return job.define(steps=[{"parse": {"column": "line", "format": "csv", "fields": {"n": name}}}, {"filter": "n > 0"}])

    job.add([{"line": "4"}])
    define("int").fails("write `int64`")
    assert job.log().count("error[") == 1, job.log()
    define("int64").run()
    assert job.numbers() == [4]


def test_dedupe_says_how_to_compare_whole_rows(job):
    job.add(NOTES * 2)
    job.define(steps=[{"dedupe": {}}]).fails("list all columns")
    job.define(steps=[{"dedupe": {"key": ["n", "note"]}}]).run()
    assert job.numbers() == [1, 2]


def test_amounts_and_footers_get_advice(job):
    (job.folder / "a.csv").write_text('n,Price\n1,"$1,234.50"\n2,$3.25\n\nFor information only\n')
    plain = """regexp_replace("Price", '[$€£¥₹,]', '', 'g')"""
    said = sql(job, "SELECT Price::DOUBLE FROM 'a.csv'")
    assert plain in said and "`footerLines: 1`" in said and "`footer_lines = 1`" in said, said
    assert sql(job, f"SELECT sum({plain}::DOUBLE) AS s FROM read_csv('a.csv', footer_lines = 1)") == "s\n1237.75\n"
    job.define({"file": {"path": "a.csv", "footerLines": 1}}, steps=[{"compute": {"n": f"{plain}::DOUBLE"}}]).run()
    assert job.numbers() == [3.25, 1234.5]


def test_no_advice_removes_a_decimal_comma(job):
    job.add({"n": text} for text in ["1.234,50 €", "12,50"])
    job.define(steps=[{"cast": {"n": "float64"}}]).run()
    assert len(letters := job.dead_letters()) == 2 and "regexp_replace" not in json.dumps(letters, default=str)


@pytest.mark.parametrize("kept", ["n >= 0", "n % 50 = 0"])
def test_a_failed_rebuild_says_so_and_does_not_name_the_sink(kept, job):
    job.add({"n": n} for n in range(200))
    steps = [{"filter": kept}, {"validate": {"rules": ["n > 100"]}}]
    job.define(steps=steps, laterRuns="rebuild", dlq={"maxRatio": 0.05}).fails("case failed in")
    assert "finished" not in job.log() and "at out" not in job.log(), job.log()
