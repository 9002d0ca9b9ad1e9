"""Fixtures. A server is started at its first use."""

import contextlib
import functools
import json
import subprocess
import urllib.error
import urllib.request
import uuid

import duckdb
import pytest
from clusters import Cluster
from rigs import PASSWORD, PROGRAM, Pipeline, Server

# PostgreSQL's password, hashed once instead of 4,096 times, because the tests log in thousands of times. Some other clients refuse that.
SCRAM_SECRET = "SCRAM-SHA-256$1:Y29udmV5b3I=$3glzdQeHe15moDx+neG0oK7eTzjtf8yQQYAIIDYvMc4=:uooMZuZCRiA7hO9LAOS6kiSJP5lSbysuhXU56v/9wwI="


@pytest.fixture(scope="session")
def certs(tmp_path_factory):
    folder = tmp_path_factory.mktemp("tls") / "certs"
    subprocess.check_call([PROGRAM, "certs", "--out", folder])
    return folder


@pytest.fixture(scope="session")
def server(certs):
    files = {"cacertfile": "ca.crt", "certfile": "router-1.crt", "keyfile": "router-1.key"}
    usual = {"rabbitmq": ["listeners.ssl.1 = 127.0.0.1:NEXT_PORT", *(f"ssl_options.{name} = {certs / file}" for name, file in files.items())]}
    with contextlib.ExitStack() as stack:
        yield functools.cache(lambda name, *more: stack.enter_context(contextlib.closing(Server(name, *usual.get(name, []), *more))))


@pytest.fixture
def job(tmp_path):
    yield (pipeline := Pipeline(tmp_path / "job"))
    pipeline.kill()


@pytest.fixture
def start_cluster(job):
    with contextlib.ExitStack() as stack:
        yield lambda **settings: stack.enter_context(contextlib.closing(Cluster(job.folder, **settings)))


@pytest.fixture
def db(job, monkeypatch):
    monkeypatch.chdir(job.folder)
    return duckdb.connect(config={"threads": 1})


@pytest.fixture
def other(tmp_path):
    yield (pipeline := Pipeline(tmp_path / "other"))
    pipeline.kill()


class ClickHouse:
    """A new database."""

    def __init__(self, server):
        self.server, self.port, self.database, name = server, server.port, "default", f"d{uuid.uuid4().hex}"
        self(f"CREATE DATABASE IF NOT EXISTS {name}")
        self.database = name

    def __call__(self, sql):
        url = f"http://127.0.0.1:{self.server.port}/?database={self.database}&default_format=JSONCompactEachRow&async_insert=0"
        try:
            return [json.loads(line) for line in urllib.request.urlopen(url, sql.encode())]
        except urllib.error.HTTPError as error:
            raise AssertionError(error.read()) from None

    def count(self, table="t"):
        return self(f"EXISTS {table}")[0][0] and self(f"SELECT count() FROM {table}")[0][0]

    def numbers(self, table="t"):
        return [n for (n,) in self(f"SELECT n FROM {table} ORDER BY n")]

    def at(self, **more):
        login = {"url": f"http://127.0.0.1:{self.port}", "user": "conveyor", "password": PASSWORD, "database": self.database}
        return {"clickhouse": login | ({} if "query" in more else {"table": "t"}) | more}


@pytest.fixture
def ch(server):
    return ClickHouse(server("clickhouse"))


@pytest.fixture
def pg(server, request):
    """In a module that sets IN_BERLIN, the database has that time zone and a German collation."""
    # The tests that need no server run without it.
    import psycopg

    url, name = f"postgres://postgres@127.0.0.1:{server('postgres').port}/", f"d{uuid.uuid4().hex}"
    with psycopg.connect(url + "postgres", autocommit=True) as first:
        first.execute(f"ALTER USER postgres PASSWORD '{SCRAM_SECRET}'")
        if getattr(request.module, "IN_BERLIN", False):
            first.execute(f"CREATE DATABASE {name} TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'de-DE'")
            first.execute(f"ALTER DATABASE {name} SET timezone = 'Europe/Berlin'")
        else:
            first.execute(f"CREATE DATABASE {name}")
    with psycopg.connect(url + name, autocommit=True) as connection:
        connection.url = url + name
        connection.changes = lambda tables: {"postgres": {"url": url + name, "password": PASSWORD, "tables": [tables], "slot": name}}
        yield connection
        # The server has only ten.
        connection.execute("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active")


@pytest.fixture
def lake(server):
    # pyiceberg takes seconds to import.
    from lake import Lake

    return Lake(server("iceberg").port)


@pytest.fixture
def out(request, job):
    """Its parameter is a kind of `outputs.py`."""
    from outputs import output

    return output(request.param, job.folder, request.getfixturevalue)
