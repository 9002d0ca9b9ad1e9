"""Seeded queries. Each table and subquery has the integers k and v, the text s and the decimal d, so any can be nested in any."""

import random
from decimal import Decimal
from typing import Any

COLUMNS = "k bigint, v bigint, s text, d decimal(12, 2)"


class Queries(random.Random):
    """With `for_changes`, only queries that can follow changes, and that PostgreSQL takes too."""

    def __init__(self, seed: int, tables: list[str], for_changes: bool = False) -> None:
        super().__init__(seed)
        self.tables, self.for_changes = tables, for_changes

    def pick(self, *options: str) -> str:
        return self.choice(options)

    def row(self) -> list[Any]:
        values = [self.randrange(8), self.randint(-4, 12), self.pick("", "a", "ab", "b", "longerthantwelvebytes"), Decimal(self.randint(-8, 20)) / 4]
        return [None if self.random() < 0.15 else value for value in values]

    def number(self, t: str) -> str:
        if not self.for_changes and self.random() < 0.12:
            return self.pick(
                f"({t}.v).abs()", f"{t}.s.length()", f"len([n FOR n IN [{t}.k, {t}.v, 4] IF n > 3])", f"list_transform([{t}.k, 1], lambda n: n + {t}.v)[1]",
                f"CASE WHEN {t}.v > 3 THEN {t}.k ELSE '2' END", f"length('Q' || {t}.k + 5)",
            )
        return self.pick(f"{t}.k", f"{t}.v", f"{t}.k", f"{t}.v", f"{t}.v % 3", f"coalesce({t}.k, 0)", f"{t}.k + {t}.v", f"CASE WHEN {t}.v > 3 THEN {t}.k END")

    def comparison(self) -> str:
        return self.pick("=", "<", ">=", "<>", ">")

    def condition(self, t: str) -> str:
        if self.random() < 0.25:
            return f"{self.pick('', '', 'NOT ')}({self.condition(t)} {self.pick('AND', 'OR', 'OR')} {self.condition(t)})"
        if not self.for_changes and self.random() < 0.1:
            return self.pick(f"{t}.k::VARCHAR = {t}.v", f"{t}.k = '3'", f"({t}.v > 2) = 't'", f"{t}.k NOTNULL", f"{t}.s.upper().contains('B')")
        usual = f"{self.number(t)} {self.comparison()} {self.randrange(6)}"
        return self.pick(usual, usual, f"{t}.k IS NULL", f"{t}.v IS NOT NULL", f"{t}.s LIKE 'a%'", f"{t}.d BETWEEN 0.25 AND 4", f"{t}.k NOT IN (1, 2)")

    def match(self) -> str:
        key = self.pick("x.k = y.k", "y.k = x.v", "x.k = y.k AND x.s = y.s", "x.d = y.k", f"{self.number('x')} = {self.number('y')}")
        return key + self.pick("", "", "", f" AND x.v {self.comparison()} y.v", f" AND {self.condition('y')}", f" AND {self.condition('x')}")

    def order(self, columns: int = 4) -> str:
        """With all four columns, only equal rows tie."""
        return ", ".join(f"x.{name}{self.pick('', ' DESC')} NULLS {self.pick('FIRST', 'LAST')}" for name in self.sample("kvsd", columns))

    def aggregate(self, t: str) -> str:
        call = self.pick("count(*)", "count({})", "sum({})", "min({})", "max({})", "count(DISTINCT {})", "sum(DISTINCT {})").format(self.number(t))
        return call + self.pick("", "", "", f" FILTER (WHERE {self.condition(t)})")

    def source(self, depth: int) -> str:
        return f"({self.query(depth - 1)})" if depth and self.random() < 0.6 else self.choice(self.tables)

    def query(self, depth: int) -> str:
        forms = [self.plain, self.join, self.join, self.grouped, self.nested, self.nested, self.sets, self.top, self.shared]
        return self.choice(forms + [self.over, self.over, self.keyless, self.keyless, self.rolled_up, self.dependent, self.dependent, self.as_of] * (not self.for_changes))(self.source(depth), self.source(depth))

    def plain(self, x: str, _: str) -> str:
        return f"SELECT {self.pick('', 'DISTINCT ')}{self.number('x')} AS k, {self.pick('v', '1')} AS v, s, d FROM {x} x WHERE {self.condition('x')}"

    def join(self, x: str, y: str) -> str:
        kind, where = self.pick("", "LEFT", "RIGHT", "FULL"), self.pick("", "", f" WHERE {self.condition(self.pick('x', 'y'))}")
        third = f"{self.choice(self.tables)} z"
        return f"SELECT {self.number('x')} AS k, {self.number('y')} AS v, y.s, x.d FROM {x} x" + self.pick(
            *[f" {kind} JOIN {y} y ON {self.match()}{where}"] * 3,
            f" {kind} JOIN {y} y USING (k){where}",
            f", {third}, {y} y WHERE {self.match()} AND z.v = y.v",
            f" {kind} JOIN {y} y ON {self.match()} {self.pick('', 'LEFT')} JOIN {third} ON z.v = y.v{where}",
        )

    def keyless(self, x: str, y: str) -> str:
        on = self.pick(
            "true", f"x.v {self.comparison()} y.k + 1 - x.k", "x.v BETWEEN y.k AND y.v", "y.d >= x.k - 1 AND y.d < x.v", "x.k <= y.v AND y.k < x.v", "x.s BETWEEN y.s AND y.s || 'b'",
            "x.d / 2 BETWEEN y.k / 4 AND y.v", *[f"({self.match()} OR {self.match()})"] * 3, f"(x.k = y.k OR {self.condition('y')})",
        ) + self.pick("", "", f" AND {self.condition(self.pick('x', 'y'))}")
        return self.pick(
            *[f"SELECT x.k, y.v, y.s, x.d FROM {x} x {self.pick('', 'LEFT', 'RIGHT', 'FULL')} JOIN {y} y ON {on}"] * 3,
            f"SELECT k, v, s, d FROM {x} x WHERE {self.pick('', 'NOT ')}EXISTS (SELECT 1 FROM {y} y WHERE {on})",
        )

    def rolled_up(self, x: str, _: str) -> str:
        sets = self.pick("ROLLUP (x.k, x.s)", "CUBE (x.s, x.k)", "x.k, ROLLUP (x.s)", "GROUPING SETS ((x.k, x.s), x.s, (), ())", "ROLLUP ((x.k, x.s), x.v % 2)")
        value, having = f"{self.aggregate('x')} + grouping(x.s, x.k)", self.pick("", "", " HAVING x.k IS NULL")
        return f"SELECT x.k, CAST({value} AS bigint) AS v, x.s, max(d) AS d FROM {x} x GROUP BY {sets}{having}"

    def grouped(self, x: str, _: str) -> str:
        key, group = self.choice([(self.number("x"), " GROUP BY 1"), ("x.k", " GROUP BY x.k, x.s"), ("count(*)", "")])
        value = self.pick(*[self.aggregate("x")] * 3, "percentile_disc(0.5) WITHIN GROUP (ORDER BY x.v)")
        text, having = self.pick("min(s)", "max(s)", "string_agg(s, '' ORDER BY s DESC)"), self.pick("", "", f" HAVING {self.aggregate('x')} > 1")
        return f"SELECT {key} AS k, CAST({value} AS bigint) AS v, {text} AS s, CAST({self.pick('sum', 'max')}(d) AS decimal(12, 2)) AS d FROM {x} x{group}{having}"

    def nested(self, x: str, y: str) -> str:
        no, where = self.pick("", "NOT "), self.pick("", f" WHERE {self.condition('y')}", " WHERE y.k = x.k", " WHERE x.s = y.s AND y.v > 2")
        scalar = f"(SELECT {self.aggregate('y')} FROM {y} y{where})"
        among, exists = f"{self.number('x')} {no}IN (SELECT {self.number('y')} FROM {y} y{where})", f"{no}EXISTS (SELECT * FROM {y} y{where})"
        test = self.pick(among, among, exists, f"x.v {self.comparison()} {scalar}")
        return self.pick(
            f"SELECT k, v, s, d FROM {x} x WHERE {test}{self.pick('', '', ' OR x.v = 1', ' AND x.v <> 1')}",
            f"SELECT k, v, s, d FROM {x} x WHERE {self.pick(among, f'{no}EXISTS (SELECT 1 FROM {y} y WHERE {self.match()})')}",
            f"SELECT k, CAST({self.pick(scalar, f'CASE {test} WHEN true THEN 1 WHEN false THEN 0 END')} AS bigint) AS v, s, d FROM {x} x",
        )

    def dependent(self, x: str, y: str) -> str:
        """The subquery uses the outer row in other ways than an equality."""
        test = self.pick(f"y.v {self.comparison()} x.v", "y.k = x.k AND y.d < x.d", "y.k + x.k > 5", "y.s <> x.s OR y.k IS NULL", "y.v IS NOT DISTINCT FROM x.v + y.k")
        rows, no = f"FROM {y} y WHERE {test}", self.pick("", "NOT ")
        first = f"SELECT y.* {rows} ORDER BY {self.order().replace('x.', 'y.')} LIMIT"
        value = self.pick(f"(SELECT {self.aggregate('y')} {rows})", f"(SELECT v FROM ({first} 1) z)", f"(SELECT max(y.v * x.k) FROM {y} y)")
        condition = self.pick(
            f"x.v {self.comparison()} {value}", f"x.k {no}IN (SELECT count(*) {rows} GROUP BY y.s)", f"{no}EXISTS (SELECT 1 {rows} HAVING count(*) > 2)",
            f"x.v {self.comparison()} {self.pick('ANY', 'ALL')} (SELECT y.k {self.pick(rows, f'FROM {y} y')})",
        )
        lateral = self.pick(f"{first} 2", f"SELECT {self.aggregate('y')} AS v, min(y.s) AS s {rows}", f"SELECT y.v + x.v AS v, y.s {rows} UNION SELECT x.k, x.s")
        return self.pick(
            f"SELECT k, CAST({value} AS bigint) AS v, s, d FROM {x} x",
            f"SELECT k, v, s, d FROM {x} x WHERE {condition}{self.pick('', '', ' OR x.v = 1')}",
            f"SELECT x.k, CAST(z.v AS bigint) AS v, z.s, x.d FROM {x} x {self.pick('', 'LEFT')} JOIN LATERAL ({lateral}) z ON true",
        )

    def as_of(self, x: str, y: str) -> str:
        """Of the right row, it selects only the compared value, because others may tie."""
        on = f"{self.pick('', 'x.k = y.k AND ')}x.{self.pick('v', 'd')} {self.pick('<', '<=', '>', '>=')} y.v"
        return f"SELECT x.k, y.v, x.s, x.d FROM {x} x ASOF {self.pick('', 'LEFT')} JOIN {y} y ON {on}"

    def sets(self, x: str, y: str) -> str:
        left, right = self.choice([("k, v, s, d", "v, k, s, d"), ("k, 1 AS v, 'a' AS s, 0.5 AS d", "v, 1, 'a', 0.5")])
        return f"SELECT {left} FROM {x} x {self.pick('UNION', 'UNION ALL', 'INTERSECT', 'EXCEPT')} SELECT {right} FROM {y} y"

    def top(self, x: str, _: str) -> str:
        rank, order = self.choice([("row_number", self.order()), ("rank", self.order(1))])
        ranked = f"SELECT x.*, {rank}() OVER ({self.pick('', 'PARTITION BY k', 'PARTITION BY s')} ORDER BY {order}) AS r FROM {x} x"
        return self.pick(
            f"SELECT k, v, s, d FROM {x} x ORDER BY {self.order()} LIMIT {self.randint(1, 12)}{self.pick('', ' OFFSET 2')}",
            f"SELECT k, {self.pick('r', 'v')} AS v, s, d FROM ({ranked}) x WHERE r {self.pick('= 1', '<= 2', '< 4', '= 2')}",
        )

    def shared(self, x: str, _: str) -> str:
        name = f"w{self.randrange(10**6)}"
        return f"WITH {name} AS (SELECT k, v, s, d FROM {x} x) {self.choice([self.join, self.nested, self.sets])(name, name)}"

    def frame(self) -> str:
        bounds = ["UNBOUNDED PRECEDING", "3 PRECEDING", "1 PRECEDING", "CURRENT ROW", "1 FOLLOWING", "2 FOLLOWING", "UNBOUNDED FOLLOWING"]
        first = self.randrange(6)
        return f"BETWEEN {bounds[first]} AND {self.choice(bounds[max(first, 1) :])}"

    def over(self, x: str, _: str) -> str:
        picked = self.pick("first_value(v)", "last_value(v)", "nth_value(v, 2)", "last_value(v IGNORE NULLS)", self.aggregate("x"))
        call, rest = self.choice([
            (self.pick("rank()", "dense_rank()", self.aggregate("x")), f"ORDER BY {self.order(self.randint(1, 2))}"),
            (self.pick("row_number()", "ntile(3)", "lag(v)", "lead(v, 2)", "lag(v, 2, k)", picked), f"ORDER BY {self.order()}"),
            (picked, f"ORDER BY {self.order()} ROWS {self.frame()}"),
            (self.aggregate("x"), f"ORDER BY x.v{self.pick('', ' DESC', ' NULLS FIRST')} RANGE {self.frame()}"),
            (self.aggregate("x"), ""),
        ])
        return f"SELECT k, CAST({call} OVER ({self.pick('', 'PARTITION BY k', 'PARTITION BY s, k % 2')} {rest}) AS bigint) AS v, s, d FROM {x} x"

    def report(self) -> tuple[str, bool]:
        """A whole query, and whether it is ordered. Only here are there floats, since they may differ in the last digit."""
        inner = self.query(self.randrange(3))
        call = self.pick("avg(v)", "avg(d)", "median(v)", "stddev(v)", "var_pop(d)", "covar_samp(v, d)", "quantile_cont(v, 0.3)", "array_agg(v ORDER BY s, v)")
        window = self.pick("percent_rank()", "cume_dist()", "avg(v)", "median(v)", "var_samp(v)")
        return self.choice([
            *[(inner, False)] * 2,
            (f"SELECT * FROM ({inner}) x ORDER BY {self.order()}", True),
            (f"SELECT k, {call} AS r, sum(v) / count(*) AS q FROM ({inner}) x GROUP BY ALL ORDER BY 1 DESC", True),
            (f"SELECT {self.pick('max', 'count')}(COLUMNS({self.pick('*', repr('^[kv]$'), '* EXCLUDE (s)')})) FROM ({inner}) x", False),
            (f"SELECT unnest({{'a': k, 'b': s}}), d FROM ({inner}) x", False),
            (f"SELECT k, v, {window} OVER (PARTITION BY k ORDER BY v) AS r FROM ({inner}) x", False),
        ])
