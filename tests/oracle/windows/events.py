"""Random input rows. All times are microseconds since 1970."""

from dataclasses import dataclass
from datetime import datetime
from random import Random
from typing import Any

from scripts import TIMESTAMP

Row = dict[str, Any]

SECOND = 1_000_000
MINUTE = 60 * SECOND
HOUR = 60 * MINUTE
DAY = 24 * HOUR

# `id` orders rows as their identity does. Sums of `f` are exact and those of `wild` are not; sums of `huge` overflow.
# `s` is not always a number.
COLUMNS = {"id": "Int64", "t": TIMESTAMP, "k": "Utf8View", "g": "Int32", "v": "Int64", "f": "Float64", "d": "Decimal128(10, 2)",
           "b": "Boolean", "s": "Utf8View", "wild": "Float64", "huge": "Int64"}
SOURCES = ["a", "b"]

# Clocks move by half an hour, skip or repeat midnight, go back into the day before, or skip a whole day.
ZONE_CHANGES = [
    ("Australia/Lord_Howe", "2023-04-01"), ("Australia/Lord_Howe", "2023-09-30"), ("America/Havana", "2023-03-12"),
    ("America/Havana", "2023-11-05"), ("Pacific/Apia", "2011-12-30"), ("America/New_York", "1967-10-29"),
    ("America/Sao_Paulo", "2018-02-18"), ("America/St_Johns", "2006-10-29"), ("Asia/Kathmandu", "1985-12-31"),
]


def duration(micros: int) -> str:
    return f"{micros // 1000}ms"


def row_id(source: str, split: int, position: int) -> int:
    return (SOURCES.index(source) * 10 + split) * 100_000 + position


@dataclass
class Timeline:
    """Rows lie within `ticks` of `middle`. Times and durations are multiples of `tick`, so many rows are on a bound."""

    middle: int
    tick: int
    ticks: int
    zone: str | None

    @staticmethod
    def draw(random: Random, zoned: bool) -> Timeline:
        days = ["1970-01-01", "1970-01-01", "1931-05-17", "2024-02-29"]
        zone, day = random.choice(ZONE_CHANGES) if zoned else (None, random.choice(days))
        middle = int(datetime.strptime(f"{day}Z", "%Y-%m-%d%z").timestamp()) * SECOND
        if zoned:
            return Timeline(middle, 30 * MINUTE, random.choice([50, 150]), zone)
        return Timeline(middle, random.choice([1000, SECOND, 10 * MINUTE]), random.choice([5, 20, 60]), None)


def draw_splits(random: Random, source: str, timeline: Timeline, disorder: int, wide: bool, many: bool) -> list[list[Row]]:
    """Rows are up to `disorder` ticks behind. `wide` keys exceed a small memory budget with few rows; `many` rows fill several chunks."""
    keys = ["", "x", "é", "longer than twelve bytes", "longer than twelve bytes too"][:random.randint(1, 5)]
    if wide:
        keys = [f"{number}{'.' * 4000}" for number in range(40)]
    if many:
        keys = [str(number) for number in range(random.choice([2000, 20_000]))]
    values: dict[str, list[Any]] = {
        "k": keys, "g": [-1, 0, 1], "v": list(range(-3, 9)), "f": [-0.0, 0.0, 0.25, -1.5, 1024.75], "d": [0, 0.01, -7.5, 99999999.99],
        "b": [True, True, False], "s": ["1", "2", "30", "-4", "5", "no"], "wild": [0.1, 1 / 3, 1e-9, 7e15, 123456.789],
        "huge": [2**63 - 1, -2**63, 1, -1, 0],
    }
    nulls = random.choice([0, 0.1, 0.1, 0.4])
    splits = []
    for split in range(random.randint(1, 3)):
        count = 4000 if many else 50 if wide else random.choice([0, 1, 12, 25, 25, 40, 40, 60])
        rows = []
        for position, tick in enumerate(sorted(random.randint(-timeline.ticks, timeline.ticks) for _ in range(count))):
            behind = random.randint(0, disorder) if random.random() < 0.3 else 0
            time = timeline.middle + (tick - behind) * timeline.tick + random.choice([0, 0, 0, 0, -1, 1])
            row = {name: None if random.random() < nulls else random.choice(some) for name, some in values.items()}
            rows.append({"id": row_id(source, split, position), "t": None if random.random() < nulls / 5 else time} | row)
        splits.append(rows)
    return splits
