"""The streams that format level 6 added, in the form of `third.STREAMS`, and one whose result needs `dialect: datafusion`, that release's default.

`tests/scenarios/test_level_6.py` has the trash, repairs, rollbacks, connectors and other defaults of that level.
"""

from third import ID, KEY, TIMED

EDITION = "\n  edition: 2"
# The state has the hidden columns of the message and of the time of reading.
MESSAGES = """\
    - filter: at < now()
    - top: {key: [k], window: {size: 2m}, orderBy: [id], limit: 1}
    - drop: [at, k, window_start, window_end]"""
FIRST = "    - sql: SELECT id FROM input QUALIFY row_number() OVER (PARTITION BY k ORDER BY at) = 1"
# The source numbers its rows, so that the `table` step can sort them.
BRANCHES = """\
    - {name: keyed, compute: {k: id % 80}}
    - {name: even, from: keyed, filter: id % 2 = 0}
    - {name: odd, from: keyed, filter: id % 2 = 1}
    - {from: [even, odd], table: {key: [id]}}
    - sql: SELECT k FROM input GROUP BY k HAVING count(*) = 2"""
# The two rows of a key have the same half only if the division drops the fraction.
HALVES = "    - compute: {id: (id % 80 * 2 + id / 80) / 2}\n    - dedupe: {key: [id]}"
STREAMS = {
    "messages": (TIMED + "\n    otherFields: keep", KEY + MESSAGES + EDITION, 80),
    "first": (TIMED, KEY + FIRST + EDITION, 80),
    "branches": (TIMED, BRANCHES + EDITION, 80),
    "old-dialect": (TIMED, HALVES + ID, 80),
}
