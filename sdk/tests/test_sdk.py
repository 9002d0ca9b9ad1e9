"""Checks an SDK with a stock Flight client: the Python one, or the Go one if GO_FIXTURE names sdk/go/internal/fixture's binary."""

import base64
import json
import os
import subprocess
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pyarrow as pa
from pyarrow import flight

HERE = Path(__file__).resolve().parent
GO = os.environ.get("GO_FIXTURE")
LIMIT = 40_000


def rows(values: Any, indexed: bool = False) -> pa.Table:
    table = pa.table({"n": pa.array(values, pa.int64())})
    return table.append_column("_row", pa.array(range(len(table)), pa.uint32())) if indexed else table


def column(batches: list[pa.RecordBatch], name: str) -> list[int]:
    return [value for batch in batches for value in batch[name].to_pylist()]


class Sdk(unittest.TestCase):
    def start(self, name: str) -> None:
        command = [GO, name] if GO else [sys.executable, "-B", "-m", "conveyor_service", str(HERE / "fixture.py"), name]
        env = {**os.environ, "CONVEYOR_SERVICE_PORT": "0", "PYTHONPATH": str(HERE.parent / "python")}
        self.process = self.enterContext(subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True))
        self.addCleanup(self.process.kill)
        assert self.process.stderr and self.process.stdout
        self.printed = self.process.stdout.readline
        line = self.process.stderr.readline()
        self.assertIn("listens on", line)
        options = [("grpc.max_receive_message_length", LIMIT)]
        self.client = self.enterContext(flight.connect(f"grpc://{line.split()[-1]}", generic_options=options))

    def action(self, name: str, /, **request: Any) -> Any:
        results = list(self.client.do_action((f"conveyor.{name}", json.dumps(request).encode())))
        return json.loads(results[0].body.to_pybytes()) if results else None

    def exchange(self, op: str, table: pa.Table, do: str = "", **call: Any) -> tuple[list[pa.RecordBatch], list[int]]:
        """The response's batches and failed rows."""
        call = {"op": op, "stage": {"pipeline": "a/b", "name": "c", "config": {"do": do}}, "maxMessageBytes": LIMIT, **call}
        writer, reader = self.client.do_exchange(flight.FlightDescriptor.for_command(json.dumps(call)))
        with writer:
            if len(table):
                writer.begin(table.schema)
                writer.write_table(table, max_chunksize=len(table) // 2 + 1)
            writer.done_writing()
            chunks = list(reader)
        outcomes = [json.loads(chunk.app_metadata.to_pybytes()) for chunk in chunks if chunk.app_metadata]
        self.assertTrue(outcomes[-1]["done"])
        failed = [error["row"] for outcome in outcomes for error in outcome.get("errors", [])]
        return [chunk.data for chunk in chunks if chunk.data is not None], failed

    def read(self, **request: Any) -> flight.FlightStreamReader:
        return self.client.do_get(flight.Ticket(json.dumps({"split": "default", "maxMessageBytes": LIMIT, **request})))

    def test_transform(self) -> None:
        self.start("evens")
        given = base64.b64encode(rows([]).schema.serialize()).decode()
        described = self.action("describe", contract=1, inputSchema=given)
        self.assertEqual((described["contract"], described["name"], described["kind"]), (1, "evens", "transform"))
        self.assertEqual(pa.ipc.read_schema(pa.py_buffer(base64.b64decode(described["outputSchema"]))), rows([]).schema)
        broken = self.action("describe", contract=1, inputSchema=given, stage={"config": {"do": "raise"}})
        self.assertNotIn("outputSchema", broken)
        self.assertIn("broken", broken["schemaError"])

        batches, failed = self.exchange("transform", rows([1, -1, 2, 3, -2, 4], True))
        self.assertEqual((column(batches, "n"), column(batches, "_row"), failed), ([2, 4], [2, 5], [1, 4]))
        batches, failed = self.exchange("transform", rows([1], True))
        self.assertEqual((column(batches, "_row"), failed), ([], []))
        # Both rows and errors exceed one message.
        batches, failed = self.exchange("transform", rows(range(-3000, 30_000), True))
        self.assertEqual((column(batches, "n"), failed), (list(range(0, 30_000, 2)), list(range(3000))))

        for do, kind, text in [
            ("raise", flight.FlightServerError, "broken"),
            ("wait", flight.FlightUnavailableError, "backend is down"),
            ("forget", flight.FlightServerError, "must keep that column"),
        ]:
            with self.assertRaisesRegex(kind, text):
                self.exchange("transform", rows([1], True), do)
        with self.assertRaises(pa.ArrowNotImplementedError):
            self.exchange("write", rows([]))

        # A running call is answered after SIGTERM.
        with ThreadPoolExecutor() as pool:
            running = pool.submit(self.exchange, "transform", rows([2], True), "linger")
            self.assertEqual(self.printed(), "called\n")
            self.process.terminate()
            self.assertEqual(column(running.result()[0], "n"), [2])
        self.client.close()
        self.assertEqual(self.process.wait(), 0)

    def test_lookup(self) -> None:
        self.start("known")
        self.assertEqual(column(self.exchange("lookup", rows([3, 5, 7]))[0], "n"), [3, 5, 7])

    def test_source(self) -> None:
        self.start("numbers")
        seen: list[int] = []
        positions, rejected = [], []
        for chunk in self.read(mode="job"):
            progress = json.loads(chunk.app_metadata.to_pybytes())
            seen += [] if chunk.data is None else chunk.data["n"].to_pylist()
            positions += [(progress["position"], len(seen))] if "position" in progress else []
            rejected += progress.get("rejected", [])
        self.assertTrue(progress["done"])
        self.assertEqual((seen, positions), (list(range(20_000)), [(10_000, 10_000), (20_000, 20_000)]))
        self.assertEqual(rejected, [{"record": "eA==", "message": "no number"}] * 2)
        self.assertEqual(self.read(mode="job", position=10_000).read_chunk().data.num_columns, 1)
        self.action("ack", split="default", position=10_000)

        # A source that returns because of SIGTERM is not exhausted.
        stream = self.read(mode="streaming")
        while b"position" not in (metadata := stream.read_chunk().app_metadata.to_pybytes()):
            pass
        self.assertEqual(json.loads(metadata)["position"], 20_000)
        self.process.terminate()
        with self.assertRaises(flight.FlightUnavailableError):
            stream.read_chunk()

    def test_sink(self) -> None:
        self.start("discard")
        self.assertFalse(self.action("describe").get("ledger"))
        self.assertEqual(self.exchange("write", rows([1, -1, 2, -2])), ([], [1, 3]))

    def test_ledger(self) -> None:
        self.start("Book")
        self.assertTrue(self.action("describe")["ledger"])
        self.assertEqual(self.action("ledger", pipeline="a/b", name="c"), {"epoch": 0, "owner": ""})
        self.assertEqual(self.exchange("check", rows([1, -1])), ([], [1]))
        self.exchange("commit", rows([1, 2]), ledger={"epoch": 2, "owner": "first"}, rows=2)
        self.exchange("commit", rows([1, 2]), ledger={"epoch": "2", "owner": "repeated"}, rows="2")
        with self.assertRaisesRegex(flight.FlightUnavailableError, "2 rows instead of 3"):
            self.exchange("commit", rows([1, 2]), ledger={"epoch": 3, "owner": "cut short"}, rows=3)
        self.assertEqual(self.action("ledger", pipeline="a/b", name="c"), {"epoch": 2, "owner": "first"})
        self.exchange("commit", rows([]), ledger={"epoch": 4, "owner": "empty"})
        self.assertEqual(self.action("ledger", pipeline="a/b", name="c"), {"epoch": 4, "owner": "empty"})

    def test_effect(self) -> None:
        self.start("chore")
        self.assertIsNone(self.action("run", name="cleaner"))
        self.assertEqual(self.printed(), "cleaner\n")


if __name__ == "__main__":
    unittest.main()
