"""Random expressions, each for `dialect: datafusion` and for DuckDB, with a test for the rows on which it has to fail.

The two dialects differ in what `docs/dialect.md` names: DuckDB's `/` always divides floats, its casts round where Conveyor's
cut, numbers with a point are decimals there and floats here unless they meet a decimal or an integer.
"""

import builtins
import re
from dataclasses import dataclass
from random import Random

INT, FLOAT, DECIMAL, TEXT, BOOL, DATE, TIME = "int", "float", "decimal", "text", "bool", "date", "time"
DUCK = {INT: "BIGINT", FLOAT: "DOUBLE", DECIMAL: "DECIMAL(12, 2)", TEXT: "VARCHAR", BOOL: "BOOLEAN", DATE: "DATE", TIME: "TIMESTAMP"}

INTS = [0, 1, -1, 2, 3, 7, 10, -10, 100, 300, 2**31 - 1, 2**31, -2**31, 2**53, 2**53 + 1, 2**63 - 1, -2**63 + 1]
SMALL = [-3, -2, -1, 0, 1, 2, 3, 4, 5, 12]
FLOATS = ["0.0", "-0.0", "1.0", "-1.0", "0.5", "1.5", "2.5", "-2.5", "0.1", "17.69", "0.01", "1e-300", "1e300", "123456.789", "3.0"]
ODD = ["nan", "inf", "-inf"]
DECIMALS = ["0.00", "0.01", "-0.01", "1.50", "2.50", "-2.50", "17.69", "17.68", "99999.99", "1234567.89", "0.05", "3.00"]
# Beside them: what no decimal with two digits holds, and what is beyond all of them.
NUMBERS = DECIMALS + ["17.691", "17.685", "-2.505", "0.001", "1.5", "2.5", "300.0", "9007199254740992.0", "12345678901234.5", "1e3", "0.0"]
TEXTS = ["", " ", "a", "A", "b", "abc", "Abc", "ab", "a b", " a ", "a%b", "a_b", "é", "日本語", "it's", "x,y", "12", "-5", "007",
         "1.5", "n/a", "abcabcabcabcabc", "foo", "xfoo", "line\nline", "2024-02-29", "NULL"]
DATES = ["1970-01-01", "1969-12-31", "2000-02-29", "2024-02-29", "2023-12-31", "2024-01-01", "1900-03-01", "2021-01-03"]
TIMES = [f"{day} {clock}" for day in DATES for clock in ("00:00:00", "23:59:59.999999", "12:30:15.5")]
PATTERNS = ["%", "a%", "%b", "_", "%a%", "a_c", "", "%é%", "foo", "A%"]
REGEXES = [".*", "a", "^a", "b$", "^foo$", "^(a|b)$", "[0-9]+", "^$", "a|b", "a.c", "^[a-z]+$", ""]


def quoted(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


@dataclass
class Expr:
    """`fails` is a condition in DuckDB's dialect, never null; empty if no row can fail."""
    type: str
    ours: str
    duck: str
    fails: str = ""


def any_of(*tests: str) -> str:
    given = [test for test in tests if test]
    return " OR ".join(f"({test})" for test in given)


class Maker:
    """Makes expressions over columns (name to type). With `failing`, some rows may fail on them."""

    def __init__(self, random: Random, columns: dict[str, str], failing: builtins.bool = False) -> None:
        self.r, self.columns, self.failing = random, columns, failing

    def of(self, type: str, ours: str, duck: str | None = None, *args: Expr, breaks: builtins.bool = False) -> Expr:
        """A call with the arguments put into both texts. If it breaks, DuckDB's call gives null for values that are not."""
        if breaks and not any(name in re.findall(r"\w+", arg.ours) for arg in args for name in self.columns):
            args = (self.column(args[0].type), *args[1:])  # a constant that fails is refused before any row comes
        duck = (duck or ours).format(*(arg.duck for arg in args))
        fails = any_of(*(arg.fails for arg in args))
        if breaks:
            there = " AND ".join(f"({arg.duck}) IS NOT NULL" for arg in args)
            duck = f"TRY({duck})"
            fails = any_of(fails, f"{there} AND {duck} IS NULL")
        return Expr(type, ours.format(*(arg.ours for arg in args)), duck, fails)

    def column(self, type: str) -> Expr:
        names = [name for name, of in self.columns.items() if of == type]
        return Expr(type, *[self.r.choice(names)] * 2) if names else self.literal(type)

    def literal(self, type: str) -> Expr:
        pick = self.r.choice
        if type == INT:
            value = str(pick(SMALL if self.r.random() < 0.7 else INTS))
            return Expr(INT, value, f"{value}::BIGINT")
        if type == FLOAT:
            value = pick(FLOATS)
            return Expr(FLOAT, value, f"'{value}'::DOUBLE")  # as text, because a decimal has no minus zero
        if type == DECIMAL:
            value = pick(DECIMALS)
            return Expr(DECIMAL, f"CAST({value} AS DECIMAL(12, 2))", f"CAST({value} AS DECIMAL(12, 2))")
        if type == BOOL:
            return Expr(BOOL, *[pick(["true", "false", "NULL::BOOLEAN"])] * 2)
        if type == DATE:
            return Expr(DATE, *[f"DATE '{pick(DATES)}'"] * 2)
        if type == TIME:
            value = pick(TIMES)
            return Expr(TIME, f"TIMESTAMP '{value}'", f"TIMESTAMP '{value}'")
        return Expr(TEXT, *[quoted(pick(TEXTS))] * 2)

    def make(self, type: str, depth: builtins.int = 2) -> Expr:
        if depth <= 0 or self.r.random() < 0.15:
            return self.column(type) if self.r.random() < 0.75 else self.literal(type)
        if self.r.random() < 0.25:
            return self.shared(type, depth - 1)
        return getattr(self, type)(depth - 1)

    def shared(self, type: str, depth: builtins.int) -> Expr:
        """What there is for every type."""
        form = self.r.randrange(4)
        if form == 0:
            return self.case(type, depth)
        if form == 1:
            return self.switch(type, depth)
        one, other = self.make(type, depth), self.make(type, depth)
        if form == 2:
            return self.of(type, "nullif({}, {})", None, one, other)
        # The second is not looked at where the first is there.
        joined = self.of(type, "coalesce({}, {})", None, one, other)
        joined.fails = any_of(one.fails, other.fails and f"({one.duck}) IS NULL AND ({other.fails})")
        return joined

    def case(self, type: str, depth: builtins.int) -> Expr:
        when, then, other = self.make(BOOL, depth), self.make(type, depth), self.make(type, depth)
        made = self.of(type, "CASE WHEN {} THEN {} ELSE {} END", None, when, then, other)
        made.fails = any_of(when.fails, then.fails and f"({when.duck}) IS TRUE AND ({then.fails})",
                            other.fails and f"({when.duck}) IS NOT TRUE AND ({other.fails})")
        return made

    def switch(self, type: str, depth: builtins.int) -> Expr:
        of = self.r.choice([INT, FLOAT, DECIMAL, TEXT])
        base, when = self.make(of, depth), self.beside(of)
        then, other = self.make(type, depth), self.make(type, depth)
        made = self.of(type, "CASE {} WHEN {} THEN {} ELSE {} END", None, base, when, then, other)
        same = f"({base.duck}) = ({when.duck})"
        made.fails = any_of(base.fails, then.fails and f"{same} IS TRUE AND ({then.fails})",
                            other.fails and f"{same} IS NOT TRUE AND ({other.fails})")
        return made

    def beside(self, type: str) -> Expr:
        """A constant to compare with."""
        if type in (DECIMAL, FLOAT, INT) and self.r.random() < 0.6:
            number = self.r.choice(NUMBERS)
            # With an exponent it would be a float there, also beside decimals.
            return Expr(type, number, f"({number})::DOUBLE" if type == FLOAT else number.replace("1e3", "1000.0"))
        return self.literal(type)

    def int(self, depth: builtins.int) -> Expr:
        a, b = self.make(INT, depth), self.make(INT, depth)
        part = self.r.choice(["year", "month", "day"])
        forms = [
            lambda: self.of(INT, "length({})", None, self.make(TEXT, depth)),
            lambda: self.of(INT, "strpos({}, {})", None, self.make(TEXT, depth), self.literal(TEXT)),
            lambda: self.of(INT, f"date_part('{part}', {{}})", None, self.make(DATE, depth)),
            lambda: self.of(INT, f"date_part('{part}', {{}})", None, self.make(TIME, depth)),
            lambda: self.of(INT, "greatest({}, {})", None, a, b),
            lambda: self.of(INT, "least({}, {})", None, a, b),
            lambda: self.of(INT, "({} % 7)", None, a),
            lambda: self.of(INT, "(length({}) + {})", None, self.make(TEXT, depth), Expr(INT, *[str(self.r.choice(SMALL))] * 2)),
            lambda: self.of(INT, "CAST(array_length(make_array({}, {})) AS BIGINT)", "len([{}, {}])", a, b),
            lambda: self.of(INT, "CAST(array_position(make_array({}, {}), {}) AS BIGINT)", "list_position([{}, {}], {})", *self.three(depth)),
        ]
        if self.failing:
            forms += [
                lambda: self.of(INT, "({} + {})", None, a, b, breaks=True),
                lambda: self.of(INT, "({} - {})", None, a, b, breaks=True),
                lambda: self.of(INT, "({} * {})", None, a, b, breaks=True),
                lambda: self.of(INT, "({} / {})", "(({0}) // nullif({1}, 0))", a, b, breaks=True),
                lambda: self.whole(self.column(TEXT)),
                lambda: self.of(INT, "CAST({} AS SMALLINT)", None, a, breaks=True),
                lambda: self.of(INT, "CAST({} AS BIGINT)", "CAST(trunc({}) AS BIGINT)", self.make(FLOAT, depth), breaks=True),
            ]
        return self.r.choice(forms)()

    def three(self, depth: builtins.int) -> tuple[Expr, Expr, Expr]:
        type = self.r.choice([INT, FLOAT, TEXT])
        return self.make(type, depth), self.make(type, depth), self.make(type, depth)

    def whole(self, text: Expr) -> Expr:
        """DuckDB would make 2 of `1.5`."""
        duck = f"TRY_CAST(regexp_extract({text.duck}, '^ *[-+]?[0-9]+ *$') AS BIGINT)"
        return Expr(INT, f"CAST({text.ours} AS BIGINT)", duck, any_of(text.fails, f"({text.duck}) IS NOT NULL AND {duck} IS NULL"))

    def float(self, depth: builtins.int) -> Expr:
        a, b = self.make(FLOAT, depth), self.make(FLOAT, depth)
        op = self.r.choice("+-*/")
        forms = [
            lambda: self.of(FLOAT, f"({{}} {op} {{}})", None, a, b),
            lambda: self.of(FLOAT, f"({{}} {op} 60.0)", f"({{}} {op} 60.0::DOUBLE)", self.make(INT, depth)),
            lambda: self.of(FLOAT, f"({{}} {op} 1.5)", f"({{}}::DOUBLE {op} 1.5::DOUBLE)", self.make(DECIMAL, depth)),
            lambda: self.of(FLOAT, "CAST({} AS DOUBLE)", None, self.make(self.r.choice([INT, DECIMAL]), depth)),
            lambda: self.of(FLOAT, "abs({})", None, a),
            lambda: self.of(FLOAT, "floor({})", None, a),
            lambda: self.of(FLOAT, "greatest({}, {})", None, a, b),
            lambda: self.of(FLOAT, "least({}, {})", None, a, b),
            lambda: self.of(FLOAT, "(- {})", None, a),
            lambda: self.of(FLOAT, "({} / {})", None, a, self.of(FLOAT, "nullif({}, 0.0)", "nullif({}, 0.0::DOUBLE)", b)),
            lambda: self.of(FLOAT, "sqrt(abs({}))", None, a),
            # Lists lose the sign of zero where their elements are compared.
            lambda: self.of(FLOAT, "(array_max(make_array({}, {})) + 0.0)", "(list_max([{}, {}]) + 0.0)", a, b),
            lambda: self.of(FLOAT, "(array_min(make_array({}, {})) + 0.0)", "(list_min([{}, {}]) + 0.0)", a, b),
        ]
        return self.r.choice(forms)()

    def decimal(self, depth: builtins.int) -> Expr:
        a, b = self.column(DECIMAL), self.literal(DECIMAL)
        number = Expr(DECIMAL, *[self.r.choice(DECIMALS)] * 2)
        forms = [
            lambda: self.of(DECIMAL, "({} + {})", None, a, b),
            lambda: self.of(DECIMAL, "({} - {})", None, a, b),
            lambda: self.of(DECIMAL, "abs({})", None, a),
            lambda: self.of(DECIMAL, "greatest({}, {})", None, a, number),
            lambda: self.of(DECIMAL, "least({}, {})", None, a, b),
            lambda: self.of(DECIMAL, "coalesce({}, {})", None, a, number),
        ]
        if self.failing:
            forms.append(lambda: self.of(DECIMAL, "CAST({} AS DECIMAL(12, 2))", None, self.make(INT, depth), breaks=True))
        return self.r.choice(forms)()

    def text(self, depth: builtins.int) -> Expr:
        a, b = self.make(TEXT, depth), self.make(TEXT, depth)
        forms = [
            lambda: self.of(TEXT, "upper({})", None, a),
            lambda: self.of(TEXT, "lower({})", None, a),
            lambda: self.of(TEXT, "({} || {})", None, a, b),
            lambda: self.of(TEXT, "trim({})", None, a),
            lambda: self.of(TEXT, f"substr({{}}, {self.r.randint(1, 3)}, {self.r.randint(0, 4)})", None, a),
            lambda: self.of(TEXT, "replace({}, 'a', 'xy')", None, a),
            lambda: self.of(TEXT, "concat({}, '-', {})", None, a, b),
            lambda: self.of(TEXT, "concat_ws(',', {}, {})", None, a, b),
            lambda: self.of(TEXT, f"left({{}}, {self.r.randint(-2, 4)})", None, a),
            lambda: self.of(TEXT, f"right({{}}, {self.r.randint(0, 4)})", None, a),
            lambda: self.of(TEXT, "reverse({})", None, self.literal(TEXT) if self.r.random() < 0.2 else self.column(TEXT)),
            lambda: self.of(TEXT, f"split_part({{}}, 'b', {self.r.randint(1, 2)})", None, a),
            lambda: self.of(TEXT, "regexp_replace({}, '[a-c]+', '#')", None, a),
            lambda: self.of(TEXT, "greatest({}, {})", None, a, b),
            lambda: self.of(TEXT, "CAST({} AS VARCHAR)", None, self.column(self.r.choice([INT, DECIMAL, DATE, BOOL]))),
        ]
        return self.r.choice(forms)()

    def date(self, depth: builtins.int) -> Expr:
        return self.of(DATE, "CAST({} AS DATE)", None, self.make(TIME, depth))

    def time(self, depth: builtins.int) -> Expr:
        a = self.make(TIME, depth)
        unit = self.r.choice(["hour", "day", "month", "year"])
        forms = [
            lambda: self.of(TIME, f"date_trunc('{unit}', {{}})", None, a),
            lambda: self.of(TIME, "({} + INTERVAL '90 minutes')", None, a),
            lambda: self.of(TIME, "CAST({} AS TIMESTAMP)", None, self.column(DATE)),
        ]
        return self.r.choice(forms)()

    def bool(self, depth: builtins.int) -> Expr:
        type = self.r.choice([INT, FLOAT, FLOAT, DECIMAL, DECIMAL, TEXT, DATE, TIME])
        a, b = self.make(type, depth), self.make(type, depth)
        op = self.r.choice(["=", "<>", "<", "<=", ">", ">="])
        negated = self.r.choice(["", "NOT "])
        text = self.make(TEXT, depth)
        forms = [
            lambda: self.of(BOOL, f"({{}} {op} {{}})", None, a, b),
            lambda: self.of(BOOL, f"({{}} {op} {{}})", None, a, self.beside(type)),
            lambda: self.of(BOOL, f"({{}} {op} {{}})", None, self.beside(type), a),
            lambda: self.of(BOOL, f"({{}} {op} {{}})", None, self.make(DECIMAL, depth), self.make(FLOAT, depth)),
            lambda: self.of(BOOL, f"({{}} IS {negated}DISTINCT FROM {{}})", None, a, self.beside(type)),
            lambda: self.of(BOOL, f"({{}} {negated}BETWEEN {{}} AND {{}})", None, a, self.beside(type), self.beside(type)),
            lambda: self.among(a, type, negated),
            lambda: self.of(BOOL, f"({{}} IS {negated}NULL)", None, a),
            lambda: self.of(BOOL, f"({{}} {negated}LIKE {quoted(self.r.choice(PATTERNS))})", None, text),
            lambda: self.matches(text),
            lambda: self.of(BOOL, self.r.choice(["starts_with", "contains"]) + "({}, {})", None, text, self.literal(TEXT)),
            lambda: self.of(BOOL, "array_has(make_array({}, {}), {})", "list_contains([{}, {}], {})", *self.three(depth)),
            lambda: self.of(BOOL, f"({{}} IS {negated}{self.r.choice(['TRUE', 'FALSE'])})", None, self.make(BOOL, depth)),
            lambda: self.of(BOOL, "(NOT {})", None, self.make(BOOL, depth)),
            lambda: self.joined(depth),
            lambda: self.joined(depth),
        ]
        return self.r.choice(forms)()

    def among(self, value: Expr, type: str, negated: str) -> Expr:
        items = [self.beside(type) for _ in range(self.r.choice([1, 2, 3, 4, 9, 20]))]
        places = ", ".join("{}" for _ in items)
        return self.of(BOOL, f"({{}} {negated}IN ({places}))", None, value, *items)

    def matches(self, text: Expr) -> Expr:
        pattern = quoted(self.r.choice(REGEXES))
        return self.of(BOOL, f"regexp_like({{}}, {pattern})", f"regexp_matches({{}}, {pattern})", text)

    def joined(self, depth: builtins.int) -> Expr:
        a, b = self.make(BOOL, depth), self.make(BOOL, depth)
        op, decided = self.r.choice([("AND", "FALSE"), ("OR", "TRUE")])
        made = self.of(BOOL, f"({{}} {op} {{}})", None, a, b)
        # The right side is not looked at where the left one decides.
        made.fails = any_of(a.fails, b.fails and f"({a.duck}) IS NOT {decided} AND ({b.fails})")
        return made

    def condition(self, parts: builtins.int, depth: builtins.int = 2) -> Expr:
        """A condition of several parts: a row that is not true for one does not come to the next."""
        made = [self.make(BOOL, depth) for _ in range(parts)]
        passed, fails = "TRUE", ""
        for part in made:
            fails = any_of(fails, part.fails and f"({passed}) AND ({part.fails})")
            passed = f"({passed}) AND ({part.duck}) IS TRUE"
        return Expr(BOOL, " AND ".join(part.ours for part in made), " AND ".join(f"({part.duck})" for part in made), fails)
