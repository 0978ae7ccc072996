"""A real gRPC server, in a separate process because gRPC's threads are not fork-safe.

It prints the port of a server with a health service and that of one without, and runs until its input ends.
"""

import sys
from concurrent.futures import ThreadPoolExecutor

import grpc

STATUSES = {"": 1, "shop.Cart": 1, "stopping": 2, "starting": 0}


def check(request, context):
    service = request[2:].decode()  # after the field's tag and length
    if service == "locked":
        context.abort(grpc.StatusCode.PERMISSION_DENIED, "log in first")
    if service == "verbose":
        return b"\x08\x01" * 50_000
    if service not in STATUSES:
        context.abort(grpc.StatusCode.NOT_FOUND, "unknown service")
    return bytes([8, STATUSES[service]]) if STATUSES[service] else b""


def main():
    methods = {"Check": grpc.unary_unary_rpc_method_handler(check)}
    health = grpc.method_handlers_generic_handler("grpc.health.v1.Health", methods)
    servers = [grpc.server(ThreadPoolExecutor(1), handlers) for handlers in ([health], [])]
    ports = [server.add_insecure_port("127.0.0.1:0") for server in servers]
    for server in servers:
        server.start()
    print(*ports, flush=True)
    sys.stdin.read()


if __name__ == "__main__":
    main()
