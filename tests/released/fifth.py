"""A stream with a plan of format 5, in the form of `third.STREAMS`.

`tests/scenarios/test_level_5.py` has the rebuilds, resets, savepoints, open files, corrections and connectors of that level.
"""

from third import KEY, TIMED

# Half of an odd number has a fraction only in the dialect `duckdb`, which that release selects by `edition: 2`.
HALVES = "    - aggregate: {key: [k], emit: updates, compute: {n: count(*)}}\n    - filter: (n + 1) / 2 > 1\n    - select: [k]"
STREAMS = {"edition": (TIMED, KEY + HALVES + "\n  edition: 2", 80)}
