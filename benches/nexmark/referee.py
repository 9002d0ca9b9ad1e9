"""DuckDB's part of the comparison. It has its own process, because a child's peak memory would include that of its parent.

`referee.py input DATA` turns the generated events into CSV, and notes the columns and the number of rows of each answer.
`referee.py compare DATA QUERY OUT` compares the rows that both engines wrote to OUT with the answer.
"""

import json
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests" / "oracle"))
import nexmark  # noqa: E402

data = Path(sys.argv[2])
judge = nexmark.with_events(ROOT / "examples" / "nexmark", data)
if sys.argv[1] == "input":
    for table in nexmark.TABLES:
        # Conveyor takes the names of columns from a header line, which Flink cannot skip.
        for file, header in [(f"{table}.csv", True), (f"{table}-without-header.csv", False)]:
            judge.run(f"COPY (FROM {table} ORDER BY date_time) TO '{data}/{file}' (HEADER {header}, TIMESTAMPFORMAT '%Y-%m-%d %H:%M:%S.%g')")
    facts = {
        "columns": {table: {row[0]: row[1] for row in judge.run(f"DESCRIBE {table}").fetchall()} for table in nexmark.TABLES},
        "rows": {query: judge.run(f"SELECT count(*) FROM ({sql})").fetchone()[0] for query, sql in nexmark.answers().items() if query != "q6"},
    }
    (data / "facts.json").write_text(json.dumps(facts))
else:
    query, out = sys.argv[3], Path(sys.argv[4])
    answer = nexmark.answers()[query]
    judge.same("Conveyor", nexmark.written(out, query), answer)
    if (out / "flink.tsv").exists():
        judge.run(f"CREATE TABLE flink AS FROM ({answer}) LIMIT 0")
        judge.run(f"COPY flink FROM '{out}/flink.tsv' (FORMAT csv, DELIMITER '\t', HEADER false, NULLSTR 'null')")
        judge.same("Flink", "FROM flink", answer)
    judge.end()
