"""Conveyor from Python. The engine is the program `conveyorctl`, which runs as a child process.

    import conveyorctl as conveyor

    result = conveyor.run("orders.yaml", inputs={"orders": frame}, outputs=["out"])
    result.table("out").to_pandas()
"""

from ._cluster import Cluster, RemotePipeline, connect
from ._dlt import dlt_schema, from_dlt
from ._errors import ConveyorError, ConveyorWarning, Diagnostic, Interrupted, InvalidError, RunError, UnavailableError
from ._pipeline import Pipeline
from ._plan import Plan, dry_run, plan, validate
from ._process import binary
from ._repair import Replayed, dead_letters, replay
from ._results import Node, Progress, Result
from ._run import Run, RunOptions, run, start
from ._sql import sql

__version__ = "0.6.0"

__all__ = [
    "Cluster",
    "ConveyorError",
    "ConveyorWarning",
    "Diagnostic",
    "Interrupted",
    "InvalidError",
    "Node",
    "Pipeline",
    "Plan",
    "Progress",
    "RemotePipeline",
    "Replayed",
    "Result",
    "Run",
    "RunError",
    "RunOptions",
    "UnavailableError",
    "binary",
    "connect",
    "dead_letters",
    "dlt_schema",
    "dry_run",
    "from_dlt",
    "plan",
    "replay",
    "run",
    "sql",
    "start",
    "validate",
]
