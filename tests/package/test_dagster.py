"""The Dagster asset of `examples/python`."""

import runpy
from pathlib import Path

import dagster
import pyarrow.parquet as pq
from support import ROOT


def test_the_dagster_asset_needs_no_disk(monkeypatch, tmp_path):
    monkeypatch.setenv("ORDERS_BASE", str(tmp_path))
    asset = runpy.run_path(ROOT / "examples/python/orders_assets.py")["orders"]
    Path("in").mkdir()
    for ids in ([1, 2], [], [3]):
        for n in ids:
            Path(f"in/{n}.csv").write_text(f"id,amount\n{n},5\n")
        (event,) = dagster.materialize([asset]).asset_materializations_for_node("orders")
        assert event.metadata["rows"].value == len(ids)
    assert sorted(pq.read_table("out")["id"].to_pylist()) == [1, 2, 3]
