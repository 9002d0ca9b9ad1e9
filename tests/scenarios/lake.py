"""An Iceberg namespace for one test, read and written through pyiceberg, and a proxy in front of its catalog."""

import uuid
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler
from typing import Any

from pyiceberg.catalog import load_catalog
from pyiceberg.table import Table
from rigs import Answer, Json, forward, serve

Hook = Callable[[BaseHTTPRequestHandler, bytes], Answer]


class Lake:
    def __init__(self, port: int) -> None:
        self.port, self.url, self.namespace = port, f"http://127.0.0.1:{port}", f"n{uuid.uuid4().hex}"
        self.catalog = load_catalog("test", type="rest", uri=self.url)

    def at(self, table: str = "t", **more: Any) -> Json:
        return {"iceberg": {"catalog": {"url": self.url}, "table": f"{self.namespace}.{table}", **more}}

    def table(self, name: str = "t") -> Table:
        return self.catalog.load_table((self.namespace, name))

    def create(self, schema: Any, name: str = "t", **more: Any) -> Table:
        self.catalog.create_namespace_if_not_exists(self.namespace)
        return self.catalog.create_table((self.namespace, name), schema, **more)

    def restore(self, metadata: str, name: str = "t") -> None:
        self.catalog.drop_table((self.namespace, name))
        self.catalog.register_table((self.namespace, name), metadata)

    def rows(self, name: str = "t", where: Any = "true") -> list[Json]:
        if not self.catalog.table_exists((self.namespace, name)):
            return []
        return list(self.table(name).scan(row_filter=where).to_arrow().to_pylist())

    def numbers(self, where: Any = "true") -> list[int]:
        return sorted(row["n"] for row in self.rows(where=where))

    def forward(self, request: BaseHTTPRequestHandler, body: bytes) -> Answer:
        del request.headers["accept-encoding"]
        return forward(self.port, request, body)

    def intercept(self, hook: Hook) -> None:
        """The settings that `at` returns from now on send their requests to the hook."""
        self.url = f"http://127.0.0.1:{serve(hook)}"

    def at_commit(self, hooks: list[Hook]) -> None:
        """Each commit of rows goes to the next of these hooks, if there is one left."""
        self.intercept(lambda request, body: (hooks.pop(0) if hooks and b"added-records" in body else self.forward)(request, body))
