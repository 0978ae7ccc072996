"""Pipelined clients for a master and for etcd, which differ only in their wire format.

Each uses one thread and one blocking socket with mutual TLS. ``write`` and ``read`` queue a client's request, and
``receive`` returns the clients whose requests have completed. Requests to a master are batched into a few concurrent
calls, as masters do when they forward writes. etcd needs one call per request, and HTTP/2 multiplexes them.
"""

from __future__ import annotations

import socket
import ssl
from collections import deque
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Protocol

from orchestr8.pki import files, tls_contexts
from orchestr8.rpc.frame import ErrorReceived, GoodbyeReceived, MessageReceived, ResultReceived
from orchestr8.rpc.protocol import RpcProtocol
from orchestr8.store.command import Key, Put, Txn, encode_batch
from tests.bench.store import etcd_wire
from tests.bench.store.http2 import Http2

NAMESPACE = "bench"
_READ_BYTES = 256 * 1024
_CALLS_IN_FLIGHT = 4  # same as LeaderForwarder
_COMMANDS = 512


class Pipe(Protocol):
    """A pipelined connection. Values are whole objects, and ``seen`` collects the values that watchers received."""

    seen: list[bytes]

    def write(self, client: int, name: str, value: bytes) -> None: ...
    def read(self, client: int, name: str) -> None: ...
    def watch(self, names: Sequence[str]) -> None:
        """Start one watcher per name and wait until all are active."""
        ...

    def flush(self) -> None: ...
    def receive(self) -> list[int]:
        """Wait for data and return the clients whose requests it completes."""
        ...

    def close(self) -> None: ...


def dial(system: str, address: str, identity_directory: Path, timeout_seconds: float | None = None) -> Pipe:
    """Connect to ``system``: masters, etcd or etcd-plain (no TLS). Raise OSError on failure."""
    identity = files.load_identity(identity_directory)
    assert identity is not None
    host, _, port = address.rpartition(":")
    plain = socket.create_connection((host, int(port)), timeout_seconds or 5.0)
    plain.settimeout(timeout_seconds)
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if system == "etcd-plain":
        return EtcdPipe(plain, address, "http")
    context = tls_contexts.rpc_client(identity.ca_pem, identity)
    if system == "etcd":
        context.set_alpn_protocols(["h2"])
    stream = context.wrap_socket(plain, server_hostname=host)
    if system == "etcd":
        return EtcdPipe(stream, address, "https")
    if stream.recv(1) != b"8":
        raise OSError(f"{address} gave no welcome")
    return MastersPipe(stream)


class _Sock:
    def __init__(self, sock: socket.socket | ssl.SSLSocket) -> None:
        self._sock = sock

    def take(self) -> bytes:
        data = self._sock.recv(_READ_BYTES)
        if not data:
            raise OSError("the connection was closed")
        return data

    def close(self) -> None:
        self._sock.close()


class MastersPipe(_Sock):
    def __init__(self, sock: socket.socket | ssl.SSLSocket) -> None:
        super().__init__(sock)
        self.seen: list[bytes] = []
        self.write_method = "bench.write"
        self._wire = RpcProtocol()
        self._writes: deque[tuple[int, bytes]] = deque()
        self._reads: deque[tuple[int, str]] = deque()
        self._calls: dict[int, tuple[bool, list[int]]] = {}  # call number -> (is a write, clients)
        self._number = 0
        self._watch = 0
        self._run = f"{id(self):x}-{socket.gethostname()}"

    def write(self, client: int, name: str, value: bytes) -> None:
        self._number += 1
        txn = Txn(f"{self._run}/{self._number}", (), (Put(Key("ConfigMap", NAMESPACE, name), value),))
        self._writes.append((client, encode_batch([txn])[1:]))

    def read(self, client: int, name: str) -> None:
        self._reads.append((client, name))

    def watch(self, names: Sequence[str]) -> None:
        self._watch = self._wire.open("bench.watch", {"names": list(names)})
        self.flush()
        while not self.seen:
            self.receive()
        self.seen.clear()

    def flush(self) -> None:
        in_flight = [is_write for is_write, _ in self._calls.values()]
        writing, reading = in_flight.count(True), in_flight.count(False)
        while self._writes and writing < _CALLS_IN_FLIGHT:
            self._call(True, self.write_method, "commands", _some(self._writes))
            writing += 1
        while self._reads and reading < _CALLS_IN_FLIGHT:
            self._call(False, "bench.read", "names", _some(self._reads))
            reading += 1
        while data := self._wire.data_to_send():
            self._sock.sendall(data)

    def _call(self, is_write: bool, method: str, what: str, batch: list[tuple[int, Any]]) -> None:
        number = self._wire.call(method, {what: [item for _, item in batch]}, 60.0)
        self._calls[number] = (is_write, [client for client, _ in batch])

    def receive(self) -> list[int]:
        answered: list[int] = []
        for event in self._wire.receive(self.take()):
            match event:
                case ResultReceived(number, value):
                    is_write, clients = self._calls.pop(number)
                    for each in value:
                        if (is_write and not (isinstance(each, list) and each[1][1] == "")) or each is None:
                            raise OSError(f"refused: {each}")
                    answered += clients
                case MessageReceived(number, values, size):
                    self._wire.acknowledge(number, size)
                    self.seen += values
                case ErrorReceived(_, error) | GoodbyeReceived(error):
                    raise OSError(error.message)
        return answered


def _some(queue: deque[tuple[int, Any]]) -> list[tuple[int, Any]]:
    return [queue.popleft() for _ in range(min(_COMMANDS, len(queue)))]


class EtcdPipe(_Sock):
    def __init__(self, sock: socket.socket | ssl.SSLSocket, address: str, scheme: str) -> None:
        super().__init__(sock)
        self.seen: list[bytes] = []
        self._http2 = Http2(address, scheme)
        self._clients: dict[int, tuple[int, bool]] = {}  # stream -> client, is a read
        self._watch = 0
        self._watching = 0

    def write(self, client: int, name: str, value: bytes) -> None:
        stream = self._http2.call(etcd_wire.PUT, etcd_wire.put(_key(name), value))
        self._clients[stream] = (client, False)

    def read(self, client: int, name: str) -> None:
        stream = self._http2.call(etcd_wire.RANGE, etcd_wire.range_(_key(name)))
        self._clients[stream] = (client, True)

    def watch(self, names: Sequence[str]) -> None:
        self._watch = self._http2.call(etcd_wire.WATCH, etcd_wire.watch(_key(names[0])), last=False)
        for name in names[1:]:
            self._http2.send(self._watch, etcd_wire.watch(_key(name)))
        self.flush()
        while self._watching < len(names):
            self.receive()
            self.flush()

    def flush(self) -> None:
        out = self._http2.out
        if out:
            self._sock.sendall(out)
            out.clear()

    def receive(self) -> list[int]:
        answered = []
        for stream, message in self._http2.receive(self.take()):
            if stream == self._watch:
                self._watching += etcd_wire.watch_created(message)
                self.seen += etcd_wire.watched_values(message)
                continue
            client, is_read = self._clients.pop(stream)
            if is_read and etcd_wire.read_value(message) is None:
                raise OSError("a key is missing")
            answered.append(client)
        return answered

    def leads(self) -> bool:
        stream = self._http2.call(etcd_wire.STATUS, b"")
        self.flush()
        while True:
            for answered, message in self._http2.receive(self.take()):
                if answered == stream:
                    return etcd_wire.leads(message)
            self.flush()


def _key(name: str) -> bytes:
    return f"/registry/configmaps/{NAMESPACE}/{name}".encode()
