"""Dead letters as columns: conditions, corrections, dry runs, exports and Arrow Flight SQL. SYSTEMS_ROWS=1000000 gives the full size."""

import csv
import functools
import http.client
import io
import json
import os
import random
import subprocess
import time
import urllib.error
import urllib.request
from decimal import Decimal

import pyarrow.parquet
import pytest
from adbc_driver_flightsql import dbapi
from rigs import KILLS, PROGRAM, ROOT, ROWS, SEED, SERVICES, until

COMMA = "amount = replace(amount, ',', '.')"
CAUSES = {
    "amount LIKE '%,%'": COMMA,
    "country = 'at'": "country = upper(country)",
    "raw IS NOT NULL AND n IS NULL": "raw = replace(raw, '|', ',')",
}
RULES = {"name": "check", "validate": {"rules": {"upper": "country = upper(country)", "small": "amount < 1000"}}}
TOKENS = {"repairer": "operator ann {} dead-letters", "viewer": "viewer b {}", "tenant": "viewer c {} dead-letters namespaces=other"}


def orders(job, lines, steps=(RULES,)):
    with (job.folder / "in/orders.csv").open("w") as file:
        file.write("n,amount,country,code\n")
        file.writelines(line + "\n" for line in lines)
    source = {"file": {"path": "in/*.csv", "delimiter": ",", "decimal": "."}, "schema": {"n": "int64", "amount": "decimal(9, 2)"}}
    return job.define(source, steps=list(steps))


def mixed(failing, forms=('{},"{},25",AT,x', "{},{}.25,at,x", "{}|{}.25,AT,x", "{},{}.25,AT,x")):
    return (forms[n % len(forms)].format(n, n % 997) for n in range(-(-failing // 3) * 4))


def dlq(job, *words):
    return subprocess.check_output([PROGRAM, "dlq", *words], cwd=job.folder, text=True)


def query(job, sql):
    return [tuple(row.values()) for row in json.loads(dlq(job, "query", sql, "-o", "json"))]


def request(port, path, token="repairer", **body):
    headers = {"authorization": f"Bearer {token * 8}", "content-type": "application/json"}
    url = f"http://127.0.0.1:{port}/v1/pipelines/default/case/{path}"
    return urllib.request.urlopen(urllib.request.Request(url, json.dumps(body).encode() if body else None, headers))


def apply(job, port):
    (job.folder / "token").write_text("repairer" * 8)
    os.chmod(job.folder / "token", 0o600)
    until(lambda: job.start("apply", "--endpoint", f"http://127.0.0.1:{port}", "--token-file", "token").wait() == 0)


def content(job):
    return {file: file.read_bytes() for file in job.folder.rglob("*") if file.is_file() and file.name != "log"}


def test_three_commands_with_kills_give_the_output_of_clean_input(job, other):
    orders(job, mixed(ROWS)).run()
    orders(other, mixed(ROWS, ["{},{}.25,AT,x"])).run()
    job.spec["checkpoint"], dice = {"interval": "50ms"}, random.Random(SEED)
    for condition, correction in CAUSES.items():
        words = "dlq", "replay", "--where", condition, "--correct", correction
        for kills_left in range(KILLS, -1, -1):
            process, peak, end = job.start(*words), 0, None
            while process.poll() is None:
                status = open(f"/proc/{process.pid}/status").read().partition("VmHWM:")[2].split()
                peak = int(status[0]) >> 10 if status else peak
                end = end or kills_left and "re-enter" in job.log() and time.monotonic() + dice.random() * (0.3 + ROWS / 250_000)
                process.kill() if end and time.monotonic() > end else time.sleep(0.01)
            print(f"{correction}: exit {process.returncode}, {peak} MiB")
            assert process.returncode in (0, -9) and peak < 300, job.log()
    lines = lambda of: sorted(line for file in of.folder.glob("out/*.ndjson") for line in file.read_text().splitlines())
    assert lines(job) == lines(other)
    counts = query(job, "SELECT correction, replay_status, count(corrected_by) FROM dead_letters GROUP BY 1, 2 ORDER BY 1")
    assert counts == [(correction, "replayed", -(-ROWS // 3)) for correction in CAUSES.values()]


def test_a_condition_sees_each_row_with_its_own_types(job):
    orders(job, ['1,"9,5",AT,a', "2,100.5,at,b", "3,20,at,c", "4", "x,y,AT,e"]).run()
    shown = lambda condition: sorted(row.get("raw") or row["row_json"][5] for row in json.loads(dlq(job, "show", "--where", condition, "-o", "json")))
    assert shown("amount > 30") == ["2"]
    assert shown("abs(amount) < 30 OR row_code = 'a'") == ['1,"9,5",AT,a', "3"]
    assert shown("country IS NULL") == ["4"]
    assert query(job, "SELECT n, amount FROM dead_letters WHERE row_code IN ('b', 'e') ORDER BY n") == [("2", "100.50"), ("x", "y")]
    assert '> amount   string     "9,5"' in dlq(job, "show")
    assert "amount" not in json.loads(dlq(job, "query", "SELECT * FROM dead_letters", "-o", "json"))[0]
    job.fails("no column `amout`", "dlq", "replay", "--where", "amout IS NULL")


def test_values_that_do_not_fit_stay_open(job):
    orders(job, ['1,"9,5",AT,a', '2,"9,5555",AT,b', 'x,"1,5",AT,c', "4,4,at,d", '5,"0,5",AT,e'], [{"filter": "amount > 1"}, RULES]).run()
    for wrong in "n = 12.75", "n = 'x'", "amount = 12345678901", "amout = 1", "raw = ''":
        job.fails("correction-unfit", "dlq", "replay", "--correct", f"country = 'AT', {wrong}")
    assert job.rows() == []
    job.fails("does not fit 2 dead letters", "dlq", "replay", "--where", "raw IS NOT NULL", "--correct", COMMA)
    job.run("dlq", "replay", "--where", "n = 4", "--correct", "country = upper(code), code = country")
    assert sorted(tuple(row.values()) for row in job.rows()) == [(1, 9.5, "AT", "a"), (4, 4, "D", "at")]
    assert query(job, "SELECT row_code FROM dead_letters WHERE replay_status = 'open' AND attempts = 1 ORDER BY 1") == [("b",), ("c",)]


def test_a_repeated_command_does_not_correct_a_row_twice(job):
    orders(job, ["1,5000,AT,a", "2,50000,AT,b"]).run()
    for correction in "amount = amount / 10", "amount=amount/10":
        job.run("dlq", "replay", "--correct", correction)
        said = job.log()
        job.run("dlq", "replay")
    assert job.numbers() == [1] and "1 dead letters are skipped" in said


def test_a_dry_run_predicts_the_replay_and_changes_nothing(job):
    orders(job, ["1,1,AT,a", '1,"1,5",AT,b', '2,"2,5",AT,c', '3,"3,5",at,d'], [RULES, {"dedupe": {"key": ["n"]}}]).run()
    before = content(job)
    said = job.run("dlq", "replay", "--dry-run", "--correct", COMMA)
    assert all(text in said for text in ("| 2,5 ", "| 2.50 ", "1 rows would pass and reach out", "1 would fail again\n  1 at check")), said
    assert content(job) == before
    job.run("dlq", "replay", "--correct", f"{COMMA}, code = 1.10")
    assert sorted((row["n"], row["code"]) for row in job.rows()) == [(1, "a"), (2, "1.10")]


def test_exports_keep_values(job):
    texts = ["=1+1", " @x", "a,\"b\"\nü", "-2"]
    job.add({"n": -n - 2**62, "text": text, "items": [{"a": n}]} for n, text in enumerate(texts))
    job.define(steps=[{"validate": {"rules": {"never": "n > 0"}}}]).run()
    expected = [(-n - 2**62, text, [{"a": n}]) for n, text in enumerate(texts)]
    dlq(job, "export", "x.parquet")
    for rows in pyarrow.parquet.read_table(job.folder / "x.parquet").to_pylist(), map(json.loads, dlq(job, "export", "--format", "ndjson").splitlines()):
        assert [(row["n"], row["text"], row["items"]) for row in rows] == expected
    read = lambda *more: [(int(row["n"]), row["text"], json.loads(row["items"])) for row in csv.DictReader(io.StringIO(dlq(job, "export", *more)))]
    assert read() == expected and read("--where", "n = 1") == []
    assert [text for _, text, _ in read("--spreadsheet")] == ["'=1+1", "' @x", texts[2], "'-2"]


@pytest.mark.filterwarnings("ignore:Cannot disable autocommit")
def test_a_cluster_serves_repairs_exports_and_flight_sql(job):
    def connect(token):
        return dbapi.connect(f"grpc://127.0.0.1:{port}", {"adbc.flight.sql.authorization_header": f"Bearer {token * 8}"})

    def frame(sql, token="repairer"):
        with connect(token) as connection, connection.cursor() as cursor:
            return cursor.execute(sql).fetch_df()

    def tables(token):
        with connect(token) as connection:
            schemas = connection.adbc_get_objects().read_all().to_pylist()[0]["catalog_db_schemas"]
            return [f"{schema['db_schema_name']}.{table['table_name']}" for schema in schemas for table in schema["db_schema_tables"]]

    port = orders(job, mixed(3000)).cluster(TOKENS)
    ask = functools.partial(request, port)
    apply(job, port)
    until(lambda: frame("SELECT phase FROM pipelines", "viewer")["phase"][0] == "finished")
    assert json.load(ask("timeline"))["checkpoints"][-1]["durationSeconds"] > 0

    assert tables("repairer") == ["default.case_dead_letters", "system.pipelines"]
    assert tables("viewer") == tables("tenant") == ["system.pipelines"] and frame("SELECT * FROM pipelines", "tenant").empty
    driver = subprocess.check_output([SERVICES, "programs", "jdbc"], text=True).strip()
    java = ["java", "--add-opens=java.base/java.nio=ALL-UNNAMED", "--sun-misc-unsafe-memory-access=allow", "-cp", f"{driver}/libs/*", ROOT / "tests/scenarios/Browse.java"]
    url = f"jdbc:arrow-flight-sql://127.0.0.1:{port}?useEncryption=false&token={'repairer' * 8}"
    counts = subprocess.check_output([*java, url, "case_dead_letters"], text=True).split()
    assert counts == ["catalogs=1", "schemas=2", "tables=2", "columns=1", "keys=0", "imported=0", "exported=0", "rows=3000", "pipelines=1", "with-catalog=1"]
    everything = frame('SELECT * FROM conveyor."default".case_dead_letters')
    assert len(everything) == 3000 and sorted(everything["n"].dropna()) == [n for n in range(4000) if n % 4 < 2]
    for sql, token, why in [
        ("SELECT amount FROM case_dead_letters", "viewer", "dead-letters"),
        ("SELECT amount FROM case_dead_letters", "tenant", "exactly one table"),
        ("SELECT 1", "unknown", "UNAUTHENTICATED"),
        ("SELECT * FROM 'in/orders.csv'", "repairer", "exactly one table"),
        ("COPY pipelines TO 'x.csv'", "repairer", "SELECT"),
        ("SELECT CAST(amount AS INT) FROM dead_letters", "repairer", "TRY_CAST"),
    ]:
        with pytest.raises(Exception, match=why):
            frame(sql, token)
    for path in "export", "rows?fields=true":
        with pytest.raises(urllib.error.HTTPError, match="403"):
            ask(f"dead-letters/{path}", "viewer")

    exported = pyarrow.parquet.read_table(io.BytesIO(ask("dead-letters/export?format=parquet&step_id=check").read()))
    assert sorted(exported["amount"].to_pylist()) == sorted(n % 997 + Decimal("0.25") for n in range(1, 4000, 4))
    with pytest.raises((http.client.IncompleteRead, ConnectionError)):
        ask("dead-letters/export?sql=SELECT+CAST(amount+AS+INT)+FROM+dead_letters").read()

    for condition, correction in CAUSES.items():
        ask("dead-letters/replay", filter={"where": condition}, correct=correction)
        until(lambda: json.load(ask("dead-letters/replay"))["state"] == "finished")
    assert job.numbers() == list(range(4000))
    assert frame("SELECT DISTINCT corrected_by FROM dead_letters").values.tolist() == [["ann"]]


def test_dead_letters_of_the_first_release_have_fields(job):
    letters = json.loads(dlq(job, "query", "SELECT * FROM dead_letters ORDER BY replay_status", "--path", str(ROOT / "tests/released/dlq"), "-o", "json"))
    assert letters and all(json.loads(letter["row_json"]).items() <= letter.items() for letter in letters)


def test_corrections_and_exports_lose_no_digit_member_or_byte(job):
    columns = {"n": [0], "d": pyarrow.array([1], pyarrow.decimal128(18, 2)), "o": [{"x": 1, "y": 2}], "f": pyarrow.array([b"\xff"], pyarrow.binary(1)), "b": [b"ff"]}
    pyarrow.parquet.write_table(pyarrow.table(columns), job.folder / "in/a.parquet")
    job.define({"file": {"path": "in/*.parquet"}}, steps=[{"validate": {"rules": {"positive": "n > 0"}}}]).run()
    assert [(row["f"], row["b"]) for row in csv.DictReader(io.StringIO(dlq(job, "export")))] == [("ff", "6666")]
    for wrong in "d = d * 1234567890123456.78::DOUBLE", "o = named_struct('xx', 4, 'y', 5)":
        job.fails("correction-unfit", "dlq", "replay", "--correct", wrong)
    job.run("dlq", "replay", "--correct", "n = 1, d = 1234567890123456.78, o = named_struct('y', o.y, 'x', 4)")
    assert '"d":1234567890123456.78,"o":{"x":4,"y":2}' in "".join(file.read_text() for file in job.folder.glob("out/*.ndjson"))


def test_a_purge_does_not_take_an_unread_field_for_null(job):
    orders(job, ["1,1,at,a"], [RULES, {"select": ["n"]}]).run()
    dlq(job, "purge", "--yes", "--where", "row_code IS NULL")
    assert len(job.dead_letters()) == 1
    (job.folder / "in/orders.csv").unlink()
    purge = subprocess.run([PROGRAM, "dlq", "purge", "--yes", "--where", "row_code IS NULL"], cwd=job.folder, capture_output=True, text=True)
    assert "purge-field" in purge.stderr and len(job.dead_letters()) == 1
