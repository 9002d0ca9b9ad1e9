"""A lookup: planes by tail number."""

from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import csv

import conveyor_service as conveyor

PLANES = csv.read_csv(Path(__file__).parent / "../flights/data/planes.csv").select(["tailnum", "model", "seats", "year"])


@conveyor.lookup(schema=PLANES.schema)
def planes(keys: pa.RecordBatch) -> pa.Table:
    return PLANES.filter(pc.is_in(PLANES["tailnum"], keys["tailnum"]))


if __name__ == "__main__":
    conveyor.serve(planes)
