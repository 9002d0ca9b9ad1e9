"""The examples of `docs/tasks` that the commands of their own page do not run. `tests/tests/systems/docs.rs` runs the others."""

import hashlib
import hmac
import json
import re
import shlex
import shutil
import socket
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request
from datetime import date, timedelta

import pytest
from guides import GUIDES, blocks, example
from rigs import PROGRAM, ROOT, reserved_port, serve

# For each page, how the examples begin that need a test of their own. A comment names the test's file unless it is this one.
OWN_TESTS = {
    "apis.md": ["# charges.yaml", "# elasticsearch.yaml"],
    "dlt.md": ["# issues.py"],  # tests/package/test_dlt.py
    "independent-sinks.md": ["# archive.yaml", "# notify.yaml"],  # test_streams.py
    "kubernetes.md": ['{"id":0,'],  # tests/kubernetes/scenarios/install.py
    "orchestrators.md": ["# orders_dag.py", "# sources.yaml", "# build.py"],  # tests/package/test_orchestrators.py
    "parameters.md": ["spec:"],
    "schedule.md": ["15 2 * * *  cd /srv/etl && /usr/bin/conveyorctl run nightly.yaml", "15 2 * * *  cd /srv/etl && /usr/bin/conveyorctl run daily.yaml"],
    "sql-script.md": ["-- The three airlines"],
    "webhooks.md": ["# partner.yaml"],
}


def examples_that_the_page_does_not_run(page):
    """A file counts as run if a command imports it, or names it and is not a mere check, or if a manifest that is run names it."""
    found = blocks(page)
    commands = "".join(block.text for block in found if block.language == "sh")
    used = set(re.findall(r"(?:conveyorctl (?:run|test|apply)|kubectl .*apply|python3) (?:-f )?([\w.-]+)", commands))
    used |= {f"{module}.py" for module in re.findall(r"from (\w+) import", commands)}
    manifests = "".join(block.text for block in found if block.file_name in used)
    used |= set(re.findall(r"file: ([\w.-]+\.py)", manifests))
    for block in found:
        is_program = block.language == "python" and block.file_name is None
        if block.language not in ("sh", "output", "mermaid") and not is_program and block.file_name not in used:
            yield block.text


def test_each_example_is_run_by_its_page_or_has_a_test():
    for page in sorted({path.name for path in GUIDES.glob("*.md")} | set(OWN_TESTS)):
        left = list(examples_that_the_page_does_not_run(page))
        listed = OWN_TESTS.get(page, [])
        advice = f"{page}: run each example with a command of the page, or write a test for it and list it in OWN_TESTS"
        assert len(left) == len(listed), advice
        assert all(map(str.startswith, left, listed)), advice


@pytest.fixture
def clone(job):
    """A job whose folder has the repository's examples."""
    (job.folder / "examples").symlink_to(ROOT / "examples")
    return job


def save(job, manifest):
    (job.folder / "p.yaml").write_text(manifest)


def written(job, folder):
    return [json.loads(line) for file in sorted((job.folder / folder).glob("*.ndjson")) for line in file.read_text().splitlines()]


def json_answer(document):
    return 200, {"Content-Type": "application/json"}, json.dumps(document).encode()


def test_charges_are_read_in_pages_and_a_late_one_is_added_once(job, monkeypatch):
    first_second = 1_772_000_000
    # Three pages, ten seconds between charges. The filter drops the first charge.
    charges = [{"id": f"ch_{n}", "created": first_second + 10 * n, "amount": n} for n in range(250)]
    newest = charges[-1]["created"]
    queries = []

    def stripe(request, _):
        url = urllib.parse.urlsplit(request.path)
        if url.path != "/v1/charges" or request.headers["Authorization"] != "Bearer sk_test":
            return 401, {}, b""
        query = dict(urllib.parse.parse_qsl(url.query))
        queries.append(query)
        listed = [charge for charge in charges if charge["created"] >= int(query.get("created[gte]", 0))]
        listed.sort(key=lambda charge: charge["created"], reverse=True)
        if "starting_after" in query:
            listed = listed[[charge["id"] for charge in listed].index(query["starting_after"]) + 1 :]
        limit = int(query["limit"])
        return json_answer({"object": "list", "data": listed[:limit], "has_more": len(listed) > limit})

    def poll():
        queries.clear()
        job.start()
        # Planning asks for a first page, and so does each poll. The second poll begins after the first has ended.
        job.until(lambda: sum("starting_after" not in query for query in queries) >= 3)
        job.stop()
        return sorted(written(job, "out/apis/charges"), key=lambda row: row["amount"])

    monkeypatch.setenv("STRIPE_KEY", "sk_test")
    save(job, example("apis.md", "# charges.yaml", {"https://api.stripe.com": f"http://127.0.0.1:{serve(stripe)}", "pollInterval: 1m": "pollInterval: 100ms"}))
    assert poll() == charges[1:]

    # One charge appears nine minutes late, and one is new. A change to a charge that was written is not read.
    charges.append({"id": "ch_late", "created": newest - 540, "amount": 250})
    charges.append({"id": "ch_new", "created": newest + 1, "amount": 251})
    expected = charges[1:]
    charges[249] = charges[249] | {"amount": 999}
    assert poll() == expected
    assert queries[0] == {"limit": "100"}
    # Each poll starts at the last charge that is at least ten minutes older than the newest.
    assert {query["created[gte]"] for query in queries[1:]} == {str(newest - 600)}


def test_products_in_stock_become_documents_that_replace_themselves(clone, monkeypatch):
    documents = {}
    statuses = []

    def elasticsearch(request, body):
        if request.path != "/_bulk" or request.headers["Authorization"] != "ApiKey test":
            return 401, {}, b""
        lines = [json.loads(line) for line in body.splitlines()]
        items = []
        for action, document in zip(lines[::2], lines[1::2], strict=True):
            address = (action["index"]["_index"], action["index"]["_id"])
            statuses.append(200 if address in documents else 201)
            documents[address] = document
            items.append({"index": action["index"] | {"status": statuses[-1]}})
        return json_answer({"took": 1, "errors": False, "items": items})

    monkeypatch.setenv("ELASTIC_AUTH", "ApiKey test")
    save(clone, example("apis.md", "# elasticsearch.yaml", {"https://api.example": f"http://127.0.0.1:{serve(elasticsearch)}"}))
    expected = {
        ("products-north", "tea/1 kg"): {"sku": "tea/1 kg", "shop": "north", "stock": 4},
        ("products-süd", "cup"): {"sku": "cup", "shop": "süd", "stock": 12},
        ("products-north", "pot"): {"sku": "pot", "shop": "north", "stock": 1},
    }
    clone.run()
    assert documents == expected
    # Without its progress, the job sends all rows again.
    clone.run("run", "--data-dir", "empty")
    assert documents == expected
    assert statuses == [201] * 3 + [200] * 3


def test_a_partners_signed_event_is_stored_once(job, monkeypatch):
    port = reserved_port()

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    def deliver(body, secret="shared", age=0):
        timestamp = str(int(time.time()) - age)
        signature = hmac.new(secret.encode(), f"{timestamp}.{body}".encode(), hashlib.sha256).hexdigest()
        headers = {"Content-Type": "application/json", "X-Timestamp": timestamp, "X-Signature": f"sha256={signature}"}
        with urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{port}/partner", body.encode(), headers), timeout=120) as response:
            return json.load(response)

    monkeypatch.setenv("PARTNER_SECRET", "shared")
    save(job, example("webhooks.md", "# partner.yaml", {"127.0.0.1:7080": f"127.0.0.1:{port}"}))
    job.start()
    job.until(is_listening)
    first, second, third = (json.dumps({"event": {"id": f"e{n}", "type": "paid"}}) for n in (1, 2, 3))
    assert deliver(first) == {"rows": 1, "rejected": 0, "duplicate": False}
    assert deliver(first, age=10) == {"rows": 1, "rejected": 0, "duplicate": True}
    assert deliver(second) == {"rows": 1, "rejected": 0, "duplicate": False}
    for mistake in {"secret": "outdated"}, {"age": 3600}:
        with pytest.raises(urllib.error.HTTPError, match="401"):
            deliver(third, **mistake)
    job.stop()
    assert sorted(written(job, "out/partner"), key=str) == [{"payload": first}, {"payload": second}]


def manifest_with_parameters():
    return "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {name: nightly}\n" + example("parameters.md", "params: {day:")


def test_parameters_choose_the_input_the_rows_and_the_output(clone):
    assert (ROOT / "examples/nightly/pipeline.yaml").read_text().endswith(manifest_with_parameters())
    save(clone, manifest_with_parameters())
    clone.run("run", "--set", "day=2026-03-01")
    clone.run("run", "--set", "day=2026-03-02", "--set", "stage=prod")
    assert (clone.folder / "out/days/dev/2026-03-01.csv").read_text() == "id,stage,amount\n1,dev,9.5\n"
    assert (clone.folder / "out/days/prod/2026-03-02.csv").read_text() == "id,stage,amount\n4,prod,31.5\n"


def test_the_sql_script_writes_the_report_that_the_page_shows(clone):
    script = example("sql-script.md", "-- The three airlines")
    assert script == (ROOT / "examples/report/report.sql").read_text()
    (clone.folder / "report.sql").write_text(script)
    subprocess.run([PROGRAM, "run", "report.sql"], cwd=clone.folder, check=True, timeout=120)
    assert (clone.folder / "out/report.csv").read_text() == example("sql-script.md", "name,flights,minutes")


def run_as_cron(job, manifest):
    """Runs the command of the crontab line for this manifest: with `sh`, from another folder and in a bare environment. It must print nothing."""
    places = {"/srv/etl": shlex.quote(str(job.folder)), "/usr/bin/conveyorctl": shlex.quote(shutil.which(PROGRAM))}
    line = example("schedule.md", f"/usr/bin/conveyorctl run {manifest}", places)
    command = line.split(maxsplit=5)[5]
    assert not re.search(r"(?<!\\)%", command), "cron ends a command at a `%` without a backslash"
    home = job.folder.parent
    environment = {"HOME": str(home), "PATH": "/usr/bin:/bin", "TZ": "UTC"}
    done = subprocess.run(["/bin/sh", "-c", command.replace(r"\%", "%")], cwd=home, env=environment, capture_output=True, text=True, timeout=120)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")


def test_the_nightly_crontab_line_reads_only_new_files(job):
    (job.folder / "nightly.yaml").write_text(example("schedule.md", "# nightly.yaml"))
    exports = job.folder / "out/exports"
    exports.mkdir(parents=True)
    for day in 1, 2:
        (exports / f"2026-03-0{day}.csv").write_text(f"id,amount\n{day},9.5\n")
        run_as_cron(job, "nightly.yaml")
    assert written(job, "out/nightly") == [{"id": 1, "amount": 9.5}, {"id": 2, "amount": 9.5}]


def test_the_daily_crontab_line_processes_yesterday(job):
    def yesterday():
        return date(*time.gmtime()[:3]) - timedelta(days=1)

    (job.folder / "daily.yaml").write_text(manifest_with_parameters())
    before = yesterday()
    for day in (before + timedelta(days=offset) for offset in (-1, 0, 1)):
        folder = job.folder / f"examples/nightly/in/{day}"
        folder.mkdir(parents=True)
        (folder / "orders.csv").write_text(f"day,stage\n{day},dev\n")
    run_as_cron(job, "daily.yaml")
    (output,) = job.folder.glob("out/days/dev/*.csv")
    # Midnight may have passed.
    assert output.stem in (str(before), str(yesterday()))
    assert output.read_text() == f"day,stage\n{output.stem},dev\n"
