import json
import time
from pathlib import Path

import conveyorctl as conveyor

ROOT = Path(__file__).resolve().parents[2]
START = conveyor.Pipeline("p", mode="job").source("in")


def through(frame, pipeline=START, **options):
    return pipeline.sink("out").run(inputs={"in": frame}, outputs=["out"], **options).table("out")


def written(column="id", folder="out"):
    return sorted(json.loads(line)[column] for file in Path(folder).glob("*.ndjson") for line in file.read_text().splitlines())


def until(condition):
    end = time.monotonic() + 180
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.05)
