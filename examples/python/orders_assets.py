"""A Dagster asset that loads new order files. `ORDERS_BASE` is a bucket or shared folder: the worker keeps nothing."""

import os
import tempfile

import conveyorctl as conveyor
import dagster as dg


def load(base: str) -> conveyor.Result:
    pipeline = (
        conveyor.Pipeline("orders", mode="job")
        .source("orders", file={"path": f"{base}/in/*.csv", "modifiedColumn": "delivered_at"})
        .filter("amount > 0")
        .sink("out", file={"path": f"{base}/out", "format": "parquet"})
    )
    with tempfile.TemporaryDirectory() as data_dir:
        return pipeline.run(data_dir=data_dir, store=f"{base}/state", restored=True)


@dg.asset(pool="orders", retry_policy=dg.RetryPolicy(max_retries=3, delay=30))
def orders() -> dg.MaterializeResult:
    try:
        result = load(os.environ["ORDERS_BASE"])
    except conveyor.ConveyorError as error:
        raise dg.Failure(str(error), metadata={"code": error.code}, allow_retries=error.retryable) from error
    return dg.MaterializeResult(metadata={"rows": result.nodes["out"].rows_out, "summary": result.to_dict()})
