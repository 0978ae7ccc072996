"""A real gRPC client and servers, in a separate process because gRPC's threads are not fork-safe.

Each argument is the NAME=ADDRESS of a server, which responds to every method with its name. Each input line is a call
in JSON, and produces one output line with the server's name or the error status.
"""

from __future__ import annotations

import json
import sys
from concurrent.futures import ThreadPoolExecutor

import grpc


class Named(grpc.GenericRpcHandler):
    def __init__(self, name):
        self._name = name

    def service(self, handler_call_details):
        return grpc.unary_unary_rpc_method_handler(lambda request, context: self._name.encode())


def call(target, host, method, metadata, trust):
    options = [("grpc.enable_http_proxy", 0), ("grpc.default_authority", host), ("grpc.use_local_subchannel_pool", 1)]
    if trust:
        channel = grpc.secure_channel(target, grpc.ssl_channel_credentials(trust.encode()), options)
    else:
        channel = grpc.insecure_channel(target, options)
    with channel:
        try:
            return channel.unary_unary(method)(b"", metadata=list(metadata.items()), timeout=20).decode()
        except grpc.RpcError as error:
            return error.code().name


def main():
    servers = []
    for name, _, address in (each.partition("=") for each in sys.argv[1:]):
        servers.append(server := grpc.server(ThreadPoolExecutor(1), [Named(name)]))
        server.add_insecure_port(address)
        server.start()
    for line in sys.stdin:
        print(call(**json.loads(line)), flush=True)


if __name__ == "__main__":
    main()
