"""Random chains of steps, each as a manifest has it and as queries of DuckDB for the rows that pass and for those that fail."""

from random import Random
from typing import Any

from dialects import BOOL, DATE, DECIMAL, FLOAT, INT, TEXT, TIME, Maker, any_of, quoted

COLUMNS = {"id": INT, "i": INT, "k": INT, "f": FLOAT, "g": FLOAT, "d": DECIMAL, "e": DECIMAL, "s": TEXT, "t": TEXT, "day": DATE,
           "ts": TIME, "b": BOOL, "c": BOOL}
# Key columns of the lookup tables, and whose rows they are looked up by.
KEYS = {"numbers": (FLOAT, [FLOAT, DECIMAL, INT]), "money": (DECIMAL, [DECIMAL, FLOAT, INT]), "words": (TEXT, [TEXT]),
        "days": (DATE, [DATE]), "moments": (TIME, [TIME])}


class Step:
    """`body`: as the manifest has it. `rows`: a query over {0}, without those that fail. `fails`: a condition over {0}."""

    def __init__(self, body: dict[str, Any], rows: str, fails: str = "") -> None:
        self.body, self.rows, self.fails = body, rows, fails


class Chain:
    """Steps over a table; `columns` are those of the rows after the last one."""

    steps: list[Step]

    def __init__(self, random: Random) -> None:
        self.r, self.columns, self.steps, self.whole = random, dict(COLUMNS), [], True

    def maker(self, failing: bool | None = None) -> Maker:
        return Maker(self.r, self.columns, self.r.random() < 0.4 if failing is None else failing)

    def add(self, body: dict[str, Any], rows: str, fails: str = "") -> None:
        self.steps.append(Step(body, rows, fails))

    def filter(self) -> None:
        condition = self.maker().condition(self.r.choice([1, 1, 2, 3]))
        self.add({"filter": condition.ours}, f"SELECT * FROM {{0}} WHERE {condition.duck}", condition.fails)

    def compute(self, count: int | None = None, failing: bool | None = None) -> None:
        types = [self.r.choice([INT, FLOAT, FLOAT, DECIMAL, TEXT, BOOL, BOOL, BOOL, DATE, TIME]) for _ in range(count or self.r.randint(1, 3))]
        names = [f"v{len(self.steps)}_{n}" for n in range(len(types))]
        made = [self.maker(failing).make(type, 3) for type in types]
        added = ", ".join(f"{one.duck} AS {name}" for name, one in zip(names, made))
        self.columns |= dict(zip(names, types))
        self.add({"compute": {name: one.ours for name, one in zip(names, made)}}, f"SELECT *, {added} FROM {{0}}",
                 any_of(*(one.fails for one in made)))

    def sql(self) -> None:
        condition, value = self.maker().condition(1), self.maker().make(INT, 2)
        name = f"q{len(self.steps)}"
        kept = list(self.columns)
        self.columns[name] = INT
        self.add({"sql": f"SELECT {', '.join(kept)}, {value.ours} AS {name} FROM input WHERE {condition.ours}"},
                 f"SELECT *, {value.duck} AS {name} FROM {{0}} WHERE {condition.duck}",
                 any_of(condition.fails, value.fails and f"({condition.duck}) IS TRUE AND ({value.fails})"))

    def validate(self) -> None:
        rule, drop = self.maker().make(BOOL), self.r.random() < 0.4
        # Null breaks no rule.
        broken = f"({rule.duck}) IS FALSE"
        self.add({"validate": {"rules": {"rule": rule.ours}, "onFail": "drop" if drop else "dlq"}},
                 f"SELECT * FROM {{0}} WHERE NOT ({broken})", rule.fails if drop else any_of(rule.fails, broken))

    def split(self) -> None:
        condition = self.maker(failing=False).make(BOOL)
        name = f"branch-{len(self.steps)}"
        self.add({"split": {name: condition.ours}}, f"SELECT * FROM {{0}} WHERE {condition.duck}")

    def select(self) -> None:
        kept = ["id"] + [name for name in self.columns if name != "id" and self.r.random() < 0.7]
        self.columns = {name: self.columns[name] for name in kept}
        self.add({"select": kept}, f"SELECT {', '.join(kept)} FROM {{0}}")

    def cast(self) -> None:
        from_, to, ours, duck = self.r.choice([(TEXT, INT, "int64", None), (DECIMAL, FLOAT, "float64", "DOUBLE"), (INT, TEXT, "string", "VARCHAR")])
        names = [name for name, of in self.columns.items() if of == from_ and name != "id"]
        if not names:
            return
        name = self.r.choice(names)
        column = Maker(self.r, self.columns).column(from_)
        column.ours = column.duck = name
        made = Maker(self.r, self.columns).whole(column) if duck is None else None
        value = made.duck if made else f"CAST({name} AS {duck})"
        self.columns[name] = to
        self.add({"cast": {name: ours}}, f"SELECT * REPLACE ({value} AS {name}) FROM {{0}}", made.fails if made else "")

    def lookup(self) -> None:
        table = self.r.choice(list(KEYS))
        names = [name for name, of in self.columns.items() if of in KEYS[table][1] and name != "id"]
        if not names:
            return
        name, found, miss = self.r.choice(names), f"found{len(self.steps)}", self.r.choice(["keep", "drop", "dlq"])
        self.columns[found] = INT
        match = f"(SELECT any_value(nr) FROM {table} WHERE key = {name})"
        rows = f"SELECT * FROM (SELECT *, {match} AS {found} FROM {{0}})" + ("" if miss == "keep" else f" WHERE {found} IS NOT NULL")
        self.add({"lookup": {"file": {"path": f"{table}.parquet"}, "on": {name: "key"}, "select": {"nr": found}, "onMiss": miss}}, rows,
                 f"NOT EXISTS (FROM {table} WHERE key = {name})" if miss == "dlq" else "")

    def dedupe(self) -> None:
        """Which row of a key stays is open, so nothing but the keys goes on."""
        names = [name for name in self.columns if name in COLUMNS and name not in ("id", "ts")]
        if not names or self.columns.get("ts") != TIME:
            return
        keys = self.r.sample(names, min(len(names), self.r.choice([1, 1, 2])))
        self.columns = {name: self.columns[name] for name in keys}
        self.whole = False
        self.add({"dedupe": {"key": keys, "within": "200000d", "eventTime": "ts"}}, f"SELECT DISTINCT {', '.join(keys)} FROM {{0}}", "ts IS NULL")
        self.add({"select": keys}, "FROM {0}")


def chain(random: Random) -> Chain:
    """A chain of one of the forms that users write."""
    made = Chain(random)
    form = random.random()
    if form < 0.3:
        made.compute(count=6, failing=False)
    elif form < 0.5:
        made.filter()
    elif form < 0.6:
        made.validate()
    else:
        steps = [made.filter, made.compute, made.compute, made.sql, made.validate, made.split, made.select, made.cast, made.lookup, made.lookup]
        for _ in range(random.randint(1, 5)):
            random.choice(steps)()
        if random.random() < 0.3:
            made.dedupe()
        if not made.steps:
            made.filter()
    return made


def described(chain: Chain) -> str:
    return "\n".join(f"    - {step.body}" for step in chain.steps)


__all__ = ["COLUMNS", "KEYS", "chain", "described", "quoted"]
