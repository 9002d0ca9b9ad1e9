"""The state of streams that format level 4 added, in the form of `third.STREAMS`: window functions, and results that follow changes.

`tests/scenarios/test_level_4.py` has jobs, replayed rows and the connectors of that level.
"""

from third import KEY, TIMED

TABLE = KEY + "    - table: {key: [id]}\n    - sql: "
STREAMS = {
    "over": (TIMED, KEY + "    - sql: SELECT k FROM (SELECT k, count(*) OVER (PARTITION BY k ORDER BY at) AS n FROM input) x WHERE n = 2 AND k < 70", 70),
    "changed-totals": (TIMED, TABLE + "SELECT k FROM input GROUP BY k HAVING max(id) - min(id) = 80", 80),
    "changed-pairs": (TIMED, TABLE + "SELECT a.id FROM input a JOIN input b ON a.id + 80 = b.id", 80),
    "changed-ranks": (TIMED, TABLE + "SELECT k FROM (SELECT k, row_number() OVER (PARTITION BY k ORDER BY id) AS r FROM input) x WHERE r = 2", 80),
}
