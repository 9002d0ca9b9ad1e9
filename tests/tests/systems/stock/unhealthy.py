"""A gRPC server whose health check says NOT_SERVING. It records any other call in the file `called`."""

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

NOT_SERVING = b"\x08\x02"


class Handler(grpc.GenericRpcHandler):
    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        if details.method == "/grpc.health.v1.Health/Check":
            return grpc.unary_unary_rpc_method_handler(lambda request, context: NOT_SERVING)
        Path("called").write_text(details.method)
        return None


server = grpc.server(ThreadPoolExecutor(2), [Handler()])
port = server.add_insecure_port("127.0.0.1:0")
server.start()
print(json.dumps([port]), flush=True)
sys.stdin.read()
