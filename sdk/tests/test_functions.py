"""Checks the forms of functions and results that the Python SDK takes. It needs pandas."""

import asyncio
import base64
import json
import unittest
from collections.abc import AsyncIterator, Iterator
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any

import pandas as pd
import pyarrow as pa
from pyarrow import flight

import conveyor_service as conveyor

BIG = 2**62 + 1
IDS = pa.table({"id": [BIG, None, 3]})


def encoded(schema: pa.Schema) -> str:
    return base64.b64encode(schema.serialize()).decode()


class Fatal(Exception):
    """The service has asked to stop the pipeline."""


def messages(reader: Any) -> Iterator[tuple[list[Any], Any]]:
    for chunk in reader:
        metadata = json.loads(chunk.app_metadata.to_pybytes()) if chunk.app_metadata else {}
        if "fatal" in metadata:
            raise Fatal(metadata["fatal"])
        yield [] if chunk.data is None else chunk.data.to_pylist(), metadata


class Functions(unittest.TestCase):
    def connect(self, service: conveyor.Service) -> flight.FlightClient:
        server = self.enterContext(conveyor.Server(service))
        return self.enterContext(flight.connect(f"grpc://127.0.0.1:{server.port}"))

    def exchange(self, client: flight.FlightClient, table: pa.Table, **call: Any) -> list[Any]:
        writer, reader = client.do_exchange(flight.FlightDescriptor.for_command(json.dumps(call)))
        writer.begin(table.schema)
        writer.write_table(table)
        writer.done_writing()
        return [row for rows, _ in messages(reader) for row in rows]

    def step(self, function: Any, table: pa.Table) -> tuple[pa.Schema, list[Any]]:
        """The planned columns, and the rows."""
        client = self.connect(conveyor.transform(function))
        request = json.dumps({"inputSchema": encoded(table.schema), "planning": True}).encode()
        (answer,) = client.do_action(("conveyor.describe", request))
        described = json.loads(answer.body.to_pybytes())
        self.assertIn("outputSchema", described)
        table = table.append_column("_row", pa.array(range(len(table)), pa.uint32()))
        rows = self.exchange(client, table, op="transform", outputSchema=described["outputSchema"])
        schema = pa.ipc.read_schema(pa.py_buffer(base64.b64decode(described["outputSchema"])))
        return schema, [{name: value for name, value in row.items() if name != "_row"} for row in rows]

    def test_every_form_of_function_runs_as_a_step_and_as_a_sink(self) -> None:
        seen: list[Any] = []

        def plain(batch: pa.RecordBatch) -> list[Any]:
            seen.extend(batch["id"].to_pylist())
            return batch.to_pylist()

        async def coroutine(batch: pa.RecordBatch) -> list[Any]:
            await asyncio.sleep(0)
            return plain(batch)

        def generator(batch: pa.RecordBatch) -> Iterator[Any]:
            yield from plain(batch)

        async def both(batch: pa.RecordBatch) -> AsyncIterator[Any]:
            for index, _ in enumerate(plain(batch)):
                yield batch.slice(index, 1).to_pandas()

        class Model:
            def __init__(self, stage: conveyor.Stage) -> None:
                self.loop = asyncio.get_running_loop()

            async def __call__(self, batch: pa.RecordBatch) -> list[Any]:
                assert self.loop is asyncio.get_running_loop()
                return plain(batch)

        forms: list[Any] = [plain, coroutine, generator, both, Model, lambda batch: coroutine(batch)]
        for function in forms:
            with self.subTest(function):
                self.assertEqual(self.step(function, IDS), (IDS.schema, IDS.to_pylist()))
                seen.clear()
                self.exchange(self.connect(conveyor.sink(function)), IDS, op="write")
                self.assertEqual(seen, [BIG, None, 3])

    def test_columns_pass_through_pandas_and_dicts_unchanged(self) -> None:
        table = pa.table(
            {
                "id": [BIG, None],
                "ids": [[BIG, None], None],
                "user": [{"id": BIG}, {"id": None}],
                "unsigned": pa.array([2**64 - 1, None], pa.uint64()),
                "price": pa.array([Decimal("1234.50"), None], pa.decimal128(12, 2)),
                "tags": pa.array([[("a", BIG)], None], pa.map_(pa.string(), pa.int64())),
                "day": [date(1969, 1, 2), None],
                "at": [datetime(2024, 1, 2, tzinfo=UTC), None],
                "flag": [True, None],
                "raw": [b"\xff", None],
            }
        )
        for function in [lambda batch: batch.to_pandas(), lambda batch: batch.to_pylist(), lambda batch: batch.to_pydict()]:
            for rows in [table, table.slice(1)]:
                self.assertEqual(self.step(function, rows), (table.schema, rows.to_pylist()))

    def test_a_frame_may_be_converted_before_it_is_returned(self) -> None:
        def reordered(batch: pa.RecordBatch) -> pa.Table:
            return pa.Table.from_pandas(batch.to_pandas().sort_values("id"))

        self.assertEqual(self.step(reordered, IDS)[1], [{"id": 3}, {"id": BIG}, {"id": None}])
        self.assertEqual(self.step(lambda batch: batch.to_pandas().to_dict("records"), IDS)[1], IDS.to_pylist())

    def test_types_are_inferred_from_values(self) -> None:
        def measure(batch: pa.RecordBatch) -> pd.DataFrame:
            frame = batch.to_pandas()
            if frame.empty:
                return frame
            frame["letters"] = frame["word"].apply(len)
            frame["half"] = frame["letters"].apply(lambda n: n / 2)
            return frame.sort_values("letters")

        schema, rows = self.step(measure, pa.table({"word": ["abc", "a", "ab"]}))
        self.assertEqual(schema.types[1:], [pa.int64(), pa.float64()])
        self.assertEqual(rows[0], {"word": "a", "letters": 1, "half": 0.5})

    def test_a_wrong_inference_stops_the_pipeline(self) -> None:
        def port(batch: pa.RecordBatch) -> pd.DataFrame:
            return batch.to_pandas().assign(port=lambda frame: frame["host"].apply(lambda host: int(host.split(":")[1])))

        with self.assertRaisesRegex(Fatal, "schema: {port: TYPE}"):
            self.step(port, pa.table({"host": ["a:80"]}))

    def read(self, function: Any, position: Any = None) -> tuple[list[Any], Any]:
        client = self.connect(conveyor.source(schema=IDS.schema)(function))
        return list(messages(client.do_get(flight.Ticket(json.dumps({"position": position})))))[0]

    def test_a_source_gets_its_position_back(self) -> None:
        position, asked = {"at": datetime(2024, 1, 2, tzinfo=UTC), "fine": pd.Timestamp(1), "sum": Decimal("0.10")}, []

        async def pages(read: conveyor.Read) -> AsyncIterator[conveyor.Chunk]:
            asked.append(read.position)
            yield conveyor.Chunk([{"id": BIG, "other": 1}, {"other": "x"}, {"id": 3}], position)

        rows, progress = self.read(pages)
        self.assertEqual((rows, progress["ignoresPosition"]), (IDS.to_pylist(), False))
        self.read(pages, progress["position"])
        self.assertEqual(asked, [None, position])
        self.assertTrue(self.read(lambda _: [conveyor.Chunk([], 1)])[1]["ignoresPosition"])

    def test_a_chunk_that_cannot_be_exact_stops_the_pipeline(self) -> None:
        for rows, position in [(pd.DataFrame({"id": [BIG, None]}), 1), ([{"id": 1.5}], 1), ([{"ID": 1}], 1), (IDS, object())]:
            with self.assertRaises(Fatal):
                self.read(lambda _: [conveyor.Chunk(rows, position)])


if __name__ == "__main__":
    unittest.main()
