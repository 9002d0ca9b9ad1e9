"""Seeded queries over times. Each table and subquery has the integer k and the time t, which is a date, a local time or an instant."""

import random
from datetime import datetime, timedelta

ZONES = ["UTC", "America/New_York", "Europe/Berlin", "Asia/Kolkata", "Australia/Sydney"]
TYPES = ["DATE", "TIMESTAMP", "TIMESTAMPTZ"]
# The ends of months and of a year, and the days on which those zones change their clocks.
DAYS = ["2025-12-31", "2026-02-28", "2026-03-01", "2026-03-08", "2026-03-29", "2026-03-31", "2026-04-05", "2026-10-04", "2026-10-25", "2026-11-01"]


class TimeQueries:
    def __init__(self, dice: random.Random, tables: list[str]) -> None:
        self.dice, self.tables = dice, tables

    def pick(self, *options: str) -> str:
        return self.dice.choice(options)

    def moment(self) -> str:
        hours = self.dice.choice([0, 0, 0, 0.5, 1.5, 2.5, 5, 6.5, 12, 18.5, 23, 24, -1, -24])
        return str(datetime.strptime(self.pick(*DAYS), "%Y-%m-%d") + timedelta(hours=hours))

    def literal(self) -> str:
        moment = self.moment()
        return self.pick(f"DATE '{moment[:10]}'", f"TIMESTAMP '{moment}'", f"TIMESTAMPTZ '{moment}'", f"TIMESTAMPTZ '{moment}+02:00'")

    def interval(self) -> str:
        return self.pick("INTERVAL 1 DAY", "INTERVAL '24 hours'", "INTERVAL 1 MONTH", "INTERVAL '90 minutes'", "INTERVAL '1 week'", "INTERVAL '1 day 2 hours'")

    def time(self, table: str) -> str:
        t = f"{table}.t"
        return self.pick(
            t, t, t, f"CAST({t} AS {self.pick(*TYPES)})", f"{t}::DATE", f"date_trunc('{self.pick('hour', 'day', 'week', 'month', 'year')}', {t})",
            # A date plus days is a timestamp only in DuckDB, and with the minutes it is one here too.
            f"({t} {self.pick('+', '-')} {self.interval()} - INTERVAL '30 minutes')", f"{self.pick('coalesce', 'greatest', 'least')}({t}, {self.literal()})",
            f"CASE WHEN {table}.k > 1 THEN {t} ELSE {self.literal()} END", f"nullif({t}, {self.literal()})",
        )

    def comparison(self) -> str:
        return self.pick("=", "<", "<=", ">", ">=")

    def condition(self, table: str) -> str:
        return self.pick(
            f"{self.time(table)} {self.comparison()} {self.literal()}", f"{table}.t {self.pick('<', '>=')} '{self.pick(*DAYS)}'",
            f"{self.time(table)} BETWEEN {self.literal()} AND {self.literal()}", f"{self.time(table)} NOT IN ({self.literal()}, {self.literal()})",
            f"extract({self.pick('day', 'hour', 'dow', 'month')} FROM {self.time(table)}) % 2 = 1",
        )

    def source(self, depth: int) -> str:
        return f"({self.query(depth - 1)})" if depth and self.dice.random() < 0.6 else self.pick(*self.tables)

    def query(self, depth: int) -> str:
        forms = [self.plain, self.join, self.join, self.as_of, self.sets, self.grouped, self.nested, self.over]
        return self.dice.choice(forms)(self.source(depth), self.source(depth))

    def plain(self, x: str, _: str) -> str:
        return f"SELECT k, {self.time('x')} AS t FROM {x} x WHERE {self.condition('x')}"

    def join(self, x: str, y: str) -> str:
        equal = f"{self.time('x')} = {self.time('y')}"
        band = f"y.t BETWEEN x.t - {self.interval()} AND x.t"
        on = self.pick(f"ON {equal}", f"ON {equal}", "USING (t)", f"ON x.k = y.k AND {band}", f"ON {band}", f"ON x.k = y.k AND x.t {self.comparison()} y.t")
        time = "t" if on.startswith("USING") else self.pick("x.t", "y.t", "coalesce(x.t, y.t)", "greatest(x.t, y.t)")
        return f"SELECT y.k, {time} AS t FROM {x} x {self.pick('', '', 'LEFT', 'FULL')} JOIN {y} y {on}"

    def as_of(self, x: str, y: str) -> str:
        on = f"{self.pick('', 'x.k = y.k AND ')}x.t {self.pick('<', '<=', '>', '>=')} y.t"
        return f"SELECT x.k, y.t FROM {x} x ASOF {self.pick('', 'LEFT')} JOIN {y} y ON {on}"

    def sets(self, x: str, y: str) -> str:
        return f"SELECT 1 AS k, {self.time('x')} AS t FROM {x} x {self.pick('UNION', 'UNION ALL', 'INTERSECT', 'EXCEPT')} SELECT 1, {self.time('y')} FROM {y} y"

    def grouped(self, x: str, _: str) -> str:
        return self.pick(
            f"SELECT count(*) AS k, {self.time('x')} AS t FROM {x} x GROUP BY 2",
            f"SELECT k, {self.pick('min', 'max')}({self.time('x')}) AS t FROM {x} x GROUP BY k",
        )

    def nested(self, x: str, y: str) -> str:
        # With IN, DuckDB converts the subquery's times in UTC, unlike with `=`. So both sides have one type.
        no, kind = self.pick("", "NOT "), self.pick(*TYPES)
        test = self.pick(
            f"({self.time('x')})::{kind} {no}IN (SELECT ({self.time('y')})::{kind} FROM {y} y WHERE y.t IS NOT NULL)",
            f"{no}EXISTS (SELECT 1 FROM {y} y WHERE y.k = x.k AND {self.time('y')} {self.comparison()} x.t)",
            f"x.t {self.comparison()} (SELECT max(y.t) FROM {y} y WHERE {self.pick('y.k = x.k', 'y.t < x.t')})",
        )
        return f"SELECT k, t FROM {x} x WHERE {test}"

    def over(self, x: str, _: str) -> str:
        return self.pick(
            f"SELECT k, {self.pick('lag', 'lead')}(t, 1, {self.literal()}) OVER (PARTITION BY k ORDER BY t) AS t FROM {x} x",
            f"SELECT count(*) OVER (ORDER BY t RANGE BETWEEN {self.interval()} PRECEDING AND CURRENT ROW) AS k, t FROM {x} x",
            f"SELECT rank() OVER (PARTITION BY {self.time('x')} ORDER BY k) AS k, t FROM {x} x",
        )

    def report(self) -> tuple[str, bool]:
        """A whole query, which is not ordered. Its text of a time shows the type too."""
        shown = self.pick("t::VARCHAR", "t::VARCHAR", "strftime(t, '%Y-%m-%d %H:%M')", "epoch(t)", "hour(t::TIMESTAMP)")
        return f"SELECT k, {shown} AS t FROM ({self.query(self.dice.randrange(3))}) x", False
