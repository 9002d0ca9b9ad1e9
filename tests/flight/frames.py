"""Puts data as frame libraries hold it, and restarts a producer. The argument is the URI of a process that runs `frames`."""

import json
import sys
import unittest

import pyarrow as pa
from pyarrow import flight

CLIENT = flight.connect(sys.argv[1])
PATH = ["frames", "in", "loader"]


def last() -> int:
    while True:
        try:
            (answer,) = CLIENT.do_action(("last-sequence", json.dumps(PATH).encode()))
            return int(json.loads(answer.body.to_pybytes())["sequence"])
        except flight.FlightUnavailableError:
            continue


def put(sequence: int, **columns: object) -> None:
    batch = pa.record_batch(columns)
    writer, _ = CLIENT.do_put(flight.FlightDescriptor.for_path(*PATH), batch.schema)
    with writer:
        writer.write_with_metadata(batch, json.dumps({"sequence": sequence}).encode())


assert last() == 0
texts = pa.array([f"{n:01000}" for n in range(20_000)])
put(1, id=[1.0], __index_level_0__=[17])
put(2, id=[2], note=texts.cast(pa.string_view()).slice(5, 1))
put(2, note=texts.dictionary_encode().slice(5, 1), id=[2])
with unittest.TestCase().assertRaisesRegex(pa.ArrowInvalid, "sequence-reused"):
    put(1, id=[3])
put(last() + 1, id=[3], note=pa.array([None], pa.float64()))
