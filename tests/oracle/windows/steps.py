"""Random `aggregate`, `top`, `join` and `sql` steps, each with its meaning in plain SQL."""

from dataclasses import dataclass

from events import DAY, MINUTE, Row, duration
from pipeline import NONE, Pipeline, Relation, query

BOUNDS = ["window_start", "window_end"]
NOT_A_NUMBER = "s = 'no'"


@dataclass
class Fixed:
    size: int
    every: int | None = None
    offset: int = 0
    zone: str | None = None

    @staticmethod
    def draw(p: Pipeline, hopping: bool) -> Fixed:
        unit = DAY if p.timeline.zone else p.timeline.tick
        units = p.random.choice([1, 1, 1, 2, 7] if p.timeline.zone else [1, 2, 5, 12, 50])
        every, offset = units * unit, p.random.choice([0, p.random.randrange(units)]) * unit
        return Fixed(every * p.random.randint(2, 4) if hopping else every, every if hopping else None, offset, p.timeline.zone)

    def settings(self) -> Row:
        return {key: value if key == "zone" else duration(value) for key, value in vars(self).items() if value}

    def assign(self, p: Pipeline, rows: str, settings: Row) -> str:
        """Lists all windows near the rows, and joins each row with those that contain it."""
        p.features.add("zone" if self.zone else "hopping" if self.every else "tumbling")
        every, margin = self.every or self.size, self.size + (2 * DAY if self.zone else 0)
        [(low, high)] = query(f"SELECT coalesce(min(event_time), 0) - {margin}, coalesce(max(event_time), 0) + {margin} FROM {rows}")
        starts = f"range({(low - self.offset) // every * every + self.offset}, {high}, {every}) starts(start)"
        query(f"CREATE OR REPLACE TABLE bounds AS SELECT {self.instant('start')} AS lower, {self.instant(f'start + {self.size}')} AS upper FROM {starts}")
        contains = "lower <= event_time AND event_time < upper"
        return f"(FROM {p.on_time(rows, f'(SELECT min(upper) FROM bounds WHERE {contains}) <= mark', settings)} JOIN bounds ON {contains})"

    def instant(self, local: str) -> str:
        """The first quarter of an hour at which clocks show `local` or a later time."""
        if not self.zone:
            return local
        return f"""(SELECT min({local} + shift) FROM range({-DAY}, {DAY}, {15 * MINUTE}) shifts(shift)
                    WHERE epoch_us(timezone('{self.zone}', make_timestamptz({local} + shift))) >= {local})"""


@dataclass
class Session:
    gap: int

    def settings(self) -> Row:
        return {"gap": duration(self.gap)}

    def assign(self, p: Pipeline, rows: str, settings: Row) -> str:
        p.features.add("session")
        return p.on_time(rows, "event_time < mark", settings)

    def merge(self, rows: str, key: list[str]) -> str:
        by_key = f"PARTITION BY {', '.join(['true', *key])}"
        begins = f"SELECT *, event_time - lag(event_time) OVER ({by_key} ORDER BY event_time) >= {self.gap} AS begins FROM {rows}"
        numbered = f"SELECT *, count(*) FILTER (begins) OVER ({by_key} ORDER BY event_time) AS number FROM ({begins})"
        return f"""(SELECT *, min(event_time) OVER same AS lower, max(event_time) OVER same + {self.gap} AS upper
                    FROM ({numbered}) WINDOW same AS ({by_key}, number))"""


Window = Fixed | Session | None


@dataclass
class Call:
    """An aggregate in both dialects, and the conditions under which it rejects a row or a group."""

    text: str
    sql: str
    fails: str = ""
    overflows: str = ""


def plain(text: str) -> Call:
    return Call(text, text)


def draw_call(p: Pipeline, columns: list[str], may_overflow: bool) -> Call:
    """Every relation has the integer column `v`."""
    condition = p.random.choice(["true", "true", "v > 1", "v % 2 = 0", "v > 1000"])
    written, only = "" if condition == "true" else f" FILTER (WHERE {condition})", f" FILTER (WHERE {condition})"
    value, order = (p.random.choice([column for column in columns if column != "b"]) for _ in range(2))
    value = "k" if p.wide and "k" in columns and p.chance(0.5) else value
    number = p.random.choice([column for column in ("v", "g", "f", "d") if column in columns])
    mean = "v" if number == "d" else number
    same = {"count rows": "count(*)", "count": f"count({value})", "distinct": f"count(DISTINCT {value})", "sum": f"sum({number})",
            "min": f"min({value})", "max": f"max({value})", "bool_and": "bool_and(v > -2)", "bool_or": "bool_or(v > 6)"}
    calls = {name: Call(text + written, text + only) for name, text in same.items()}
    calls["avg"] = Call(f"avg({mean}){written}", f"(sum({mean}){only})::DOUBLE / count({mean}){only}")
    calls["expression"] = plain("max(v) - min(v) + coalesce(sum(v * 2), 7)")
    terms = f"{order}{p.random.choice(['', ' DESC'])}"
    for end in ("first", "last"):
        calls[f"{end}_value"] = Call(f"{end}_value({value} ORDER BY {terms}){written}",
                                     f"{end}({value} ORDER BY {terms} NULLS LAST, {value}) FILTER ({condition} AND {value} IS NOT NULL)")
    if "s" in columns:
        calls["cast"] = Call(f"sum(CAST(s AS BIGINT)){written}", f"sum(TRY_CAST(s AS BIGINT)){only}", fails=f"{condition} AND {NOT_A_NUMBER}")
    if "huge" in columns and may_overflow:
        calls["huge sum"] = Call("sum(huge)", "sum(huge)", overflows=f"sum(huge) NOT BETWEEN {-2**63} AND {2**63 - 1}")
    name = p.random.choice(list(calls))
    p.features.add(name)
    return calls[name]


def draw_key(p: Pipeline, rows: Relation) -> list[str]:
    if p.wide and "k" in rows.columns and (not p.many or p.chance(0.7)):
        return ["k"]
    return p.some([column for column in ("k", "g", "b", "f", "d") if column in rows.columns], 0, 2)


def group(p: Pipeline, rows: Relation, key: list[str], window: Window, updates: bool) -> tuple[Row, str]:
    """The settings that `aggregate` and `top` share, and the rows that they accept."""
    settings: Row = {"key": key} if key else {}
    if updates:
        settings["emit"] = "updates"
        p.features.add("updates")
    if not window:
        return settings, rows.name
    settings["window"] = window.settings()
    if not p.late:
        settings["eventTime"] = rows.time
    return settings, window.assign(p, rows.name, settings)


def window_columns(key: list[str], window: Window) -> str:
    end = "upper" if window else "window_end" if "window_end" in key else NONE
    return f"{end} - 1 AS event_time, {NONE} AS mark" + (", lower AS window_start, upper AS window_end" if window else "")


def aggregate(p: Pipeline, rows: Relation, window: Window, key: list[str] | None = None, updates: bool = False,
              calls: dict[str, Call] | None = None) -> Relation:
    key = draw_key(p, rows) if key is None else key
    name = p.next_name()
    if calls is None:
        calls = {f"{name}_{number}": draw_call(p, rows.columns, not updates) for number in range(p.random.randint(1, 4))}
        calls["v"] = plain(p.random.choice(["count(*)", "sum(v)"]))
    settings, taken = group(p, rows, key, window, updates)
    settings["compute"] = {column: call.text for column, call in calls.items()}
    if fails := " OR ".join(call.fails for call in calls.values() if call.fails):
        # A row fails once, however many windows contain it.
        p.reject(name, "cast-failed", f"(SELECT DISTINCT COLUMNS(lambda c: c NOT IN ('lower', 'upper')) FROM {taken} WHERE {fails})")
        taken = f"(FROM {taken} WHERE ({fails}) IS NOT TRUE)"
    if isinstance(window, Session):
        taken = window.merge(taken, key)
    groups = f"{taken} GROUP BY ({', '.join(key + (['lower', 'upper'] if window else []))})"
    if overflows := " OR ".join(call.overflows for call in calls.values() if call.overflows):
        p.reject(name, "overflow", f"{groups} HAVING {overflows}", NONE)
        groups += f" HAVING ({overflows}) IS NOT TRUE"
    selected = ", ".join(key + [f"{call.sql} AS {column}" for column, call in calls.items()])
    p.add(rows, {"aggregate": settings}, f"SELECT {selected}, {window_columns(key, window)}, {NONE} AS source_row FROM {groups}")
    leading = key + (BOUNDS if window else [])
    return Relation(name, leading + list(calls), "window_end" if "window_end" in leading else None, update_key=leading if updates else None)


def top(p: Pipeline, rows: Relation, window: Fixed | None, key: list[str] | None = None, updates: bool = False) -> Relation:
    key = draw_key(p, rows) if key is None else key
    settings, taken = group(p, rows, key, window, updates)
    ties, limit, rank = not updates and p.chance(0.4), p.random.choice([1, 1, 2, 3, 30]), ["place"] if updates or p.chance(0.7) else []
    order = p.some(rows.columns, 1, 2)
    if not ties and not rows.has_identity:
        order += [column for column in rows.columns if column not in order]
    order = [column + p.random.choice(["", " DESC"]) for column in order]
    settings |= {"orderBy": order, "limit": limit, "ties": ties} | ({"as": "place"} if rank else {})
    p.features.add("ties" if ties else "top")
    partition = ", ".join(["true", *key] + (["lower", "upper"] if window else []))
    terms = ", ".join([f"{term} NULLS LAST" for term in order] + ([] if ties else ["source_row"]))
    name = p.add(rows, {"top": settings}, f"""
        SELECT {', '.join(rows.columns)}, {window_columns(key, window)}, source_row,
               {'rank' if ties else 'row_number'}() OVER (PARTITION BY {partition} ORDER BY {terms}) AS place
        FROM {taken} QUALIFY place <= {limit}""")
    added = (BOUNDS if window else []) + rank
    time = "window_end" if "window_end" in key + added else None
    return Relation(name, rows.columns + added, time, rows.has_identity, key + added if updates else None)


def time_condition(p: Pipeline, form: str, settings: Row) -> str:
    before, after = p.ticks(0, 1, 3, 10), p.ticks(0, 1, 3, 10)
    if form == "interval":
        settings["within"] = duration(before) if before == after else {"before": duration(before), "after": duration(after)}
        return f"r.event_time BETWEEN l.event_time - {before} AND l.event_time + {after}"
    settings["asOf"] = True
    condition = "greatest(r.event_time, r.mark) <= l.event_time"
    if p.chance(0.5):
        settings["within"] = duration(before)
        condition += f" AND r.event_time >= l.event_time - {before}"
    return condition


def join(p: Pipeline, left: Relation, right: Relation, form: str, on: list[str] | None = None, keep_time: bool = False) -> Relation:
    """`form` is `interval`, `asOf`, `window` or `whole`."""
    name = p.next_name()
    on = on or (["k"] if p.wide else p.some(["k", "g", "f", "d"], 2 if form == "whole" else 1, 2))
    kind = p.random.choice(["inner", "left"] + ([] if keep_time or form == "asOf" else ["full"]))
    p.features.add(f"{kind} {form} join")
    select = {column: f"{name}_{column}" for column in ("id", "v", "s") if column in right.columns}
    settings: Row = {"with": right.name, "on": on, "type": kind, "select": select}
    lefts, rights, match = left.name, right.name, " AND ".join(f"l.{column} = r.{column}" for column in on)
    if form in ("interval", "asOf"):
        lefts = p.on_time(lefts, "event_time < mark", settings, kind != "inner")
        rights = p.on_time(rights, "event_time < mark" if form == "interval" else "false", settings, kind == "full")
        match += f" AND {time_condition(p, form, settings)}"
    if form != "asOf" and "s" in select and p.chance(0.2):
        settings["where"] = f"CAST({name}_s AS BIGINT) > 1"
        p.reject(name, "cast-failed", f"{lefts} l JOIN {rights} r ON {match} WHERE r.{NOT_A_NUMBER}", NONE)
        match += " AND TRY_CAST(r.s AS BIGINT) > 1"
    elif form != "asOf" and p.chance(0.4):
        settings["where"] = f"{name}_v >= v"
        match += " AND r.v >= l.v"
    columns = [f"coalesce(l.{column}, r.{column}) AS {column}" if column in on else f"l.{column}" for column in left.columns]
    columns += [f"r.{column} AS {new}" for column, new in select.items()]
    newest = "QUALIFY row_number() OVER (PARTITION BY l.number ORDER BY r.event_time DESC, r.source_row DESC) = 1"
    p.add(left, {"join": settings}, f"""
        SELECT {', '.join(columns)}, l.event_time, {NONE} AS mark, {'l.source_row' if form == 'asOf' else NONE} AS source_row
        FROM (SELECT *, row_number() OVER () AS number FROM {lefts}) l {kind} JOIN {rights} r ON {match} {newest if form == 'asOf' else ''}""")
    time = None if kind == "full" or form == "whole" else left.time
    return Relation(name, left.columns + list(select.values()), time, left.has_identity and form == "asOf")


def sql(p: Pipeline, rows: Relation) -> Relation:
    keys = p.some(["k", "g", "v % 3", "f", "coalesce(b, false)"], 0, 2)
    distinct = bool(keys) and p.chance(0.3)
    p.features.add("SELECT DISTINCT" if distinct else "GROUP BY")
    calls = [plain(key) for key in keys] + [draw_call(p, ["k", "v", "f", "d"], False) for _ in range(0 if distinct else 2)]
    p.random.shuffle(calls)
    clauses = p.random.choice(["", " WHERE v > 0", " WHERE v > 0", " WHERE v > 1000"])
    if keys and not distinct:
        clauses += f" GROUP BY {', '.join(keys)}" + p.random.choice(["", " HAVING count(*) > 2"])

    def statement(expressions: list[str], table: str) -> str:
        columns = ", ".join(f"{expression} AS c{number}" for number, expression in enumerate(expressions))
        return f"SELECT {'DISTINCT ' if distinct else ''}{columns} FROM {table}{clauses}"

    name = p.add(rows, {"sql": statement([call.text for call in calls], "input")}, statement([call.sql for call in calls], rows.name))
    return Relation(name, [f"c{number}" for number in range(len(calls))], None)
