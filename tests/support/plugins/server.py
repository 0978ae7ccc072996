"""The gRPC server that the test plugins share. A plugin is run as ``python -m MODULE DIRECTORY``.

Each call is appended to DIRECTORY/calls. A test controls a call through files in the same directory:

    before-METHOD, after-METHOD   the next call renames the file to ``paused`` and hangs at that point
    fail-METHOD                   calls fail with the file's text
"""

from __future__ import annotations

import json
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from google.protobuf.json_format import MessageToDict

pb = grpc.protos("tests/support/plugins/plugins.proto")
KUBELET = Path("/var/lib/kubelet")
DIRECTORY = Path(sys.argv[1])


def record(method, **fields):
    with (DIRECTORY / "calls").open("a") as calls:
        calls.write(json.dumps({"method": method, **fields}) + "\n")


def _pause(point, context):
    if (DIRECTORY / point).exists():
        ended = threading.Event()
        context.add_callback(ended.set)
        (DIRECTORY / point).rename(DIRECTORY / "paused")
        ended.wait()
        context.abort(grpc.StatusCode.CANCELLED, "the caller is gone")


def _handler(method, request_type, function):
    def handle(request, context):
        record(method, **MessageToDict(request, preserving_proto_field_name=True))
        _pause(f"before-{method}", context)
        if (DIRECTORY / f"fail-{method}").exists():
            context.abort(grpc.StatusCode.INTERNAL, (DIRECTORY / f"fail-{method}").read_text())
        try:
            response = function(request) or pb.Empty()
        except AssertionError as error:
            record("violation", why=f"{method}: {error}")
            raise
        _pause(f"after-{method}", context)
        return response

    create = grpc.unary_stream_rpc_method_handler if method == "ListAndWatch" else grpc.unary_unary_rpc_method_handler
    return create(handle, request_type.FromString, lambda message: message.SerializeToString())


def serve(socket: Path, service: str, **methods):
    """Start and return a server. Each method is given as its request type and function."""
    handlers = {name: _handler(name, *each) for name, each in methods.items()}
    server = grpc.server(ThreadPoolExecutor(32), [grpc.method_handlers_generic_handler(service, handlers)])
    socket.parent.mkdir(parents=True, exist_ok=True)
    server.add_insecure_port(f"unix:{socket}")
    server.start()
    return server


def serve_registration(**info):
    return serve(
        KUBELET / f"plugins_registry/{info['name']}-reg.sock",
        "pluginregistration.Registration",
        GetInfo=(pb.Empty, lambda _: pb.Info(**info)),
        NotifyRegistrationStatus=(pb.Status, lambda _: None),
    )
