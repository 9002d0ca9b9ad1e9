"""Errors, progress, signals, and the examples."""

import json
import os
import pickle
import signal
import socket
import subprocess
import sys
from pathlib import Path

import conveyorctl as conveyor
import psutil
import pyarrow as pa
import pytest
from support import ROOT, START, through, until, written

STREAM = """
import conveyorctl as conveyor, pathlib, step
def note(progress):
    if progress.nodes["out"].rows_in:
        pathlib.Path("running").touch()
pipeline = conveyor.Pipeline("p", checkpoint={"interval": "1h"}, parallelism=1).source("in", file={"path": "*.csv"})
try:
    pipeline.python(step.same).sink("out", file={"path": "out"}).run(on_progress=note)
except conveyor.Interrupted as interrupted:
    print(interrupted.result.drained)
"""


def test_errors_have_the_type_of_their_exit_code():
    with pytest.raises(conveyor.InvalidError) as invalid:
        through(pa.table({"amount": [1]}), START.filter("amuont > 0"))
    error = pickle.loads(pickle.dumps(invalid.value))
    assert "amount" in error.help and error.diagnostics[0].path == "spec.steps[0].filter" and not error.retryable

    with socket.socket() as closed, pytest.raises(conveyor.UnavailableError) as unavailable:
        closed.bind(("127.0.0.1", 0))
        url = f"postgres://nobody@127.0.0.1:{closed.getsockname()[1]}/none"
        conveyor.Pipeline("p", mode="job").source("in", postgres={"url": url, "query": "SELECT 1"}).sink("out", blackhole={}).run()
    assert unavailable.value.retryable

    with pytest.raises(conveyor.RunError) as failed:
        through(pa.table({"id": ["1", "x"]}), START.cast(id="int64"))
    assert failed.value.code == "dlq-ratio" and failed.value.result.table("out")["id"].to_pylist() == [1]
    assert failed.value.result.dead_letters()["row_json"].to_pylist() == ['{"id":"x"}']


def test_with_events_each_line_is_json():
    Path("in.csv").write_text("id\n1\nx\n")
    Path("p.yaml").write_text(conveyor.Pipeline("p", mode="job").source("in", file={"path": "in.csv"}).cast(id="int64").sink("out", stdout={}).to_yaml())
    done = subprocess.run([conveyor.binary(), "run", "p.yaml", "--events", "-v"], capture_output=True)
    events = [event for event in map(json.loads, done.stderr.splitlines()) if "event" in event]
    assert [event["event"] for event in events][-3:] == ["progress", "summary", "error"]
    assert (events[-1]["code"], events[-1]["exitCode"], done.returncode, done.stdout) == ("dlq-ratio", 1, 1, b'{"id":1}\n')


def test_progress_ends_with_the_totals_and_dead_letters_warn(capsys):
    seen = []
    with pytest.warns(conveyor.ConveyorWarning, match="1 rows"):
        through(pa.table({"id": ["1"] * 99 + ["x"]}), START.cast(id="int64"), on_progress=seen.append, progress=True)
    assert seen[-1].nodes["out"].rows_out == 99 and "100 rows read, 99 written, 1 dead letters" in capsys.readouterr().err


def is_gone(process):
    try:
        return process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


@pytest.mark.parametrize("how", ["interrupt", "interrupt twice", "kill"])
def test_ctrl_c_drains_and_no_child_outlives_python(how, tmp_path):
    Path("in.csv").write_text("id\n1\n2\n")
    Path("step.py").write_text("def same(batch):\n    return batch\n")
    # A test runner in the background ignores the signal, and its children inherit that.
    script = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)" + STREAM
    python = psutil.Popen([sys.executable, "-c", script], stdout=subprocess.PIPE, start_new_session=True, env={**os.environ, "TMPDIR": str(tmp_path)})
    until(Path("running").exists)
    children, (engine,) = python.children(recursive=True), python.children()
    if how == "interrupt twice":
        engine.suspend()
        until(lambda: engine.status() == psutil.STATUS_STOPPED)
        os.killpg(python.pid, signal.SIGINT)
        until(lambda: int(Path(f"/proc/{engine.pid}/status").read_text().split("ShdPnd:")[1].split()[0], 16) >> signal.SIGTERM - 1 & 1)
    os.killpg(python.pid, signal.SIGKILL if how == "kill" else signal.SIGINT)
    assert python.communicate(timeout=180)[0] == {"interrupt": b"True\n", "interrupt twice": b"False\n", "kill": b""}[how]
    assert len(children) > 1 and (how != "interrupt" or written() == [1, 2])
    until(lambda: all(map(is_gone, children)))


def test_a_stream_is_fed_tapped_and_drained():
    pipeline = conveyor.Pipeline("p").source("in", flight={}, schema={"id": "int64"}).sink("out", file={"path": "out"})
    with pipeline.start() as run:
        tap = run.tap(run.edges[0], where="id > 1", limit=1)
        assert run.feed("in", pa.table({"id": [1, 2, 3]})) == 3 and written() == [1, 2, 3]
        assert tap.read_all().to_pylist() == [{"id": 2}]
        with pytest.raises(conveyor.InvalidError, match="other|id"):
            run.feed("in", pa.table({"other": [1]}))
    assert run.wait().drained
    run = pipeline.start()
    os.kill(run.pid, signal.SIGTERM)
    with pytest.raises(conveyor.RunError, match="a signal has drained"):
        run.wait()


def test_rows_can_be_fed_right_after_the_start():
    pipeline = conveyor.Pipeline("p").source("in", flight={}, schema={"id": "int64"}).sink("out", file={"path": "out"})
    for number in range(3):
        with pipeline.start() as run:
            run.feed("in", pa.table({"id": [number]}))
    assert written() == [0, 1, 2]


def test_a_store_is_resumed_after_failures_before_the_first_commit():
    Path("in.csv").write_text("id\n1\n")
    Path("names.csv").write_text("id,name\n2,b\n")
    pipeline = conveyor.Pipeline("p", mode="job").source("in", file={"path": "in.csv"})
    pipeline = pipeline.lookup(file={"path": "names.csv"}, on="id", onMiss="fail").sink("out", file={"path": "out"})
    for worker in "aba":
        with pytest.raises(conveyor.ConveyorError) as failed:
            pipeline.run(data_dir=worker, store="store", restored=True)
        assert failed.value.code == "lookup-miss"
    Path("names.csv").write_text("id,name\n1,a\n")
    assert [pipeline.run(data_dir=worker, store="store", restored=True).nodes["out"].rows_out for worker in "cda"] == [1, 0, 0]
    assert written() == [1]
    assert [pipeline.run(data_dir=worker, store="store", restored=True, reset=worker == "e").nodes["out"].rows_out for worker in "ef"] == [1, 0]


def test_the_notebook_runs_and_again_after_edits():
    import nbclient
    import nbformat

    notebook = nbformat.read(ROOT / "examples/python/tour.ipynb", 4)
    edits = [cell.source.replace("upper", "title").replace("9.50", "19.50").replace("count(*)", "max(id)") for cell in notebook.cells if cell.cell_type == "code"]
    notebook.cells += map(nbformat.v4.new_code_cell, edits)
    nbclient.NotebookClient(notebook, startup_timeout=180).execute()
    _, progress, totals, letters, repaired, *_, edited = (out.data["text/html"] for cell in notebook.cells for out in cell.get("outputs", ()) if "data" in out)
    assert "default/totals" in progress and "9.75" in totals and "n/a" in letters and "15.50" in repaired
    assert "Gb" in edited and "19.75" in edited and "15.50" in edited
