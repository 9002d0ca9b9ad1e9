"""The functions that ratios.py measures. `kernels.py FUNCTION FILE` applies one to a Parquet file without Conveyor."""

import hashlib
import sys
import time

import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import parquet

LATENCY = 0.020


def per_row(batch: pa.RecordBatch) -> pa.RecordBatch:
    """Python code for each row, which is why one would write a step in Python."""
    rows = zip(batch["url"].to_pylist(), batch["note"].to_pylist())
    digests = [hashlib.sha256(f"{url} {' '.join(sorted((note or '').split()))}".encode()).hexdigest()[:16] for url, note in rows]
    return batch.append_column("digest", pa.array(digests, pa.string()))


def vectorized(batch: pa.RecordBatch) -> pa.RecordBatch:
    """Arrow's kernels only, so that moving the rows is a large part of the work."""
    return batch.append_column("page", pc.replace_substring_regex(batch["url"], r"\d+", "N"))


def per_row_late(batch: pa.RecordBatch) -> pa.RecordBatch:
    time.sleep(LATENCY)
    return per_row(batch)


def vectorized_late(batch: pa.RecordBatch) -> pa.RecordBatch:
    time.sleep(LATENCY)
    return vectorized(batch)


if __name__ == "__main__":
    for batch in parquet.ParquetFile(sys.argv[2]).iter_batches(8192):
        globals()[sys.argv[1]](batch)
