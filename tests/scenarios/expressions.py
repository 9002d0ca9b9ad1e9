"""Seeded expressions over one table, for comparing dialects and the ways to run SQL."""

import random
import re

TABLE = """
SELECT range AS id, nullif(range * 37 % 23 - 9, 5) AS i, (range % 4 + 1)::INT AS n, nullif(range * 53 % 41 - 15, 3) / 4 AS f,
  ((range * 7919 % 4001 - 900) / 100)::DECIMAL(9, 2) AS d, ['ab', 'Hello, World', '', 'a1b22', NULL, 'x y'][range % 6 + 1] AS s,
  DATE '2025-12-27' + (range * 17)::INT AS day, TIMESTAMP '2026-01-31 23:10:00' + INTERVAL (range * 1234567) SECOND AS t,
  CASE WHEN range <> 7 THEN TIMESTAMPTZ '2026-03-08 03:30:00Z' + INTERVAL (range % 12 + range // 12 * 5712) HOUR END AS z
FROM range(24)"""

# A capital in angle brackets stands for an expression of that kind. The first form of each kind is a column.
FORMS = {
    "I": """i; n; (<I> + <I>); (<I> // n); (<I> % n); CAST(f * n AS BIGINT); CAST(d AS INTEGER); len(<S>); year(<T>); hour(<T>); hour(<Z>); day(<Z>); isodow(<D>);
        extract(hour FROM <T> - <T>); extract(dayofweek FROM <Z>); date_diff('month', <D>, <D>); date_diff('day', <Z>, <Z>); date_sub('month', <D>, <D>);
        date_part('month', age(<T>, <T>)); if(<B>, <I>, 0); coalesce(nullif(<I>, 1), <I>); sign(<F>); (<D> - <D>); yearweek(<D>); (1_000 * N)""",
    "F": "f; (<I> / n); (d / n); (<F> * 0.5); abs(<F>); power(n, 2); epoch(<T> - <T>); CAST(0.1 * <I> + d AS DOUBLE); greatest(<F>, 1.5)",
    "S": """s; substr(<S>, -2); upper(<S>); (<S> || <I>); (<S> || <T>); CAST(<Z> AS VARCHAR); CAST(0.10 * <I> AS VARCHAR); left(sha256(<S>), 6); dayname(<Z>);
        strftime(<T>, '%d %b %H:%M:%S.%g'); format('{}/{:03d}', <S>, <I>); printf('%-4s|%.1f', <S>, f); regexp_extract(<S>, '[0-9]+'); string_split(<S>, ' ')[1];
        CAST(age(<D>, <D>) AS VARCHAR); CAST(<T> - <T> AS VARCHAR); (('[a, ' || <I> || ']')::VARCHAR[])[2]; (s[2:4] || s[-3:-2] || s[-1]); ({'a': <S>} ->> 'a')""",
    "D": "day; CAST(<Z> AS DATE); CAST(<T> AS DATE); last_day(<D>); time_bucket(INTERVAL 1 WEEK, <D>); CAST(strftime(<D>, '%Y/%-m/%-d') AS DATE)",
    "T": """t; CAST(<D> AS TIMESTAMP); CAST(<Z> AS TIMESTAMP); date_trunc('month', <T>); (<T> + INTERVAL (n) DAY); (<D> + INTERVAL 30 HOUR); epoch_ms(epoch_ms(<T>) + 250);
        strptime(strftime(<T>, '%Y-%m %H'), '%Y-%m %H'); TRY_CAST(strftime(<T>, '%Y-%m-%d %H:%M') AS TIMESTAMP); (<Z> AT TIME ZONE 'Asia/Tokyo')""",
    "Z": "z; date_trunc('day', <Z>); date_trunc('week', <Z>); (<Z> + INTERVAL 1 DAY); (<Z> - INTERVAL 24 HOUR); CAST(<T> AS TIMESTAMPTZ); coalesce(<Z>, <D>)",
    "B": "(i > 0); (<F> >= 1.5); (<Z> >= '2026-03-08'); (<Z> < <D>); (<S> SIMILAR TO 'a.*'); regexp_matches(<S>, 'B', 'i'); (<T> BETWEEN <D> AND <Z>)",
}


class Expressions(random.Random):
    def forms(self, kind: str) -> list[str]:
        return [form.strip() for form in FORMS[kind].split(";")]

    def filled(self, form: str, depth: int) -> str:
        return re.sub("<([A-Z])>", lambda kind: self.filled(self.choice(self.forms(kind[1])[: None if depth else 1]), depth - 1), form)

    def of_each_form(self) -> list[str]:
        return [self.filled(form, 1) for kind in FORMS for form in self.forms(kind)]
