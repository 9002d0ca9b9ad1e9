"""An exactly-once sink: the rows and the ledger go into SQLite in one transaction. The table has the sink's name."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pyarrow as pa

import conveyor_service as conveyor
from conveyor_service import Ledger, Stage


class Sqlite(conveyor.LedgerSink):
    options = {"settings": [conveyor.Setting("path", "The database file.", required=True)]}

    def ledger(self, stage: Stage) -> Ledger:
        with closing(connect(stage)) as db:
            return read_ledger(db, stage)

    def commit(self, batches: Iterator[pa.RecordBatch], ledger: Ledger, stage: Stage) -> None:
        # An exception closes the connection, which rolls the transaction back.
        with closing(connect(stage)) as db:
            db.execute("BEGIN IMMEDIATE")
            # Another process may have committed this epoch.
            if read_ledger(db, stage).epoch >= ledger.epoch:
                return
            for batch in batches:
                insert(db, stage.name, batch)
            db.execute("REPLACE INTO ledger VALUES (?, ?, ?, ?)", (stage.pipeline, stage.name, ledger.epoch, ledger.owner))
            db.execute("COMMIT")


def connect(stage: Stage) -> sqlite3.Connection:
    path = Path(stage.config["path"])
    path.parent.mkdir(parents=True, exist_ok=True)
    db = sqlite3.connect(path, isolation_level=None)
    db.execute("CREATE TABLE IF NOT EXISTS ledger (pipeline, sink, epoch, owner, PRIMARY KEY (pipeline, sink))")
    return db


def read_ledger(db: sqlite3.Connection, stage: Stage) -> Ledger:
    row = db.execute("SELECT epoch, owner FROM ledger WHERE pipeline = ? AND sink = ?", (stage.pipeline, stage.name)).fetchone()
    return Ledger(*row) if row else Ledger()


def insert(db: sqlite3.Connection, table: str, batch: pa.RecordBatch) -> None:
    db.execute(f"CREATE TABLE IF NOT EXISTS {quote(table)} ({', '.join(map(quote, batch.schema.names))})")
    # SQLite has no type for times.
    columns = [column.cast(pa.string()) if pa.types.is_temporal(column.type) else column for column in batch.columns]
    rows = zip(*(column.to_pylist() for column in columns))
    db.executemany(f"INSERT INTO {quote(table)} VALUES ({', '.join('?' * len(columns))})", rows)


def quote(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


if __name__ == "__main__":
    conveyor.serve(Sqlite())
