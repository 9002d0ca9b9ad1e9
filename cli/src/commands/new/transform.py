"""A Conveyor transform. pipeline.yaml starts it, with a Python that has pyarrow."""

import pyarrow as pa
import pyarrow.compute as pc

from conveyor_service import Stage


def add_gross(batch: pa.RecordBatch, stage: Stage) -> pa.RecordBatch:
    """Adds a column. To drop or reorder rows, keep the column `_row` with them, as `batch.filter` does.

    An exception makes dead letters of the rows that cause it.
    """
    cents = pc.round(pc.multiply(batch["amount"], 100 * (1 + float(stage.config["tax"]))))
    return batch.append_column("gross", pc.divide(cents, 100))
