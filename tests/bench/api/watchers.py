"""Many watchers in one process: ``python -m tests.bench.api.watchers KUBECONFIG SERVER,SERVER,... COUNT``.

Each watcher watches its own ConfigMap. The program prints ``made`` once the ConfigMaps exist, starts the watches after
the next line on stdin, and prints ``ready`` once all are open. It then reads commands until EOF and prints one line of
JSON for each:

- ``own RATE SECONDS`` changes the objects round-robin.
- ``together`` switches all watchers to the whole namespace.
- ``change TIMES`` changes one object repeatedly, each time waiting until all watchers have received the change.
- ``reconnect`` closes and reopens all connections.
- ``resume`` does the same with TLS session tickets.

Only the timestamp embedded in each change is parsed.
"""

from __future__ import annotations

import contextlib
import json
import math
import random
import re
import ssl
import statistics
import sys
from pathlib import Path

import trio

from orchestr8.client import access
from tests.cluster.api import QUICK_CURVE

_CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
_MOMENT = re.compile(rb'"at":"([0-9.]+)"')
_AT_ONCE = 16  # concurrent writers during setup, and concurrent connection attempts except in ``reconnect``


class Client:
    """Minimal HTTP client with one keep-alive connection."""

    def __init__(self, context: ssl.SSLContext, server: str, session: ssl.SSLSession | None = None) -> None:
        self.session = session
        self._context = context
        self._host, _, port = server.rpartition(":")
        self._port = int(port)
        self._stream: trio.SSLStream[trio.SocketStream] | None = None

    async def send(self, method: str, path: str, body: str = "", content_type: str = "application/json") -> None:
        if self._stream is None:
            tcp = await trio.open_tcp_stream(self._host, self._port)
            self._stream = trio.SSLStream(tcp, self._context, server_hostname=self._host, https_compatible=True)
            if self.session is not None:
                self._stream.session = self.session
        headers = f"host: o8\r\ncontent-type: {content_type}\r\ncontent-length: {len(body)}"
        await self._stream.send_all(f"{method} {path} HTTP/1.1\r\n{headers}\r\n\r\n{body}".encode())

    async def receive(self) -> bytes:
        assert self._stream is not None
        return bytes(await self._stream.receive_some(65_536))

    async def ask(self, method: str, path: str, body: str = "", content_type: str = "application/json") -> None:
        """Send a request and read the whole response. Raise AssertionError on an error status other than 409."""
        await self.send(method, path, body, content_type)
        answer = await self.receive()
        while b"\r\n\r\n" not in answer:
            answer += await self.receive()
        head, _, rest = answer.partition(b"\r\n\r\n")
        assert head.startswith((b"HTTP/1.1 2", b"HTTP/1.1 409")), answer[:300]
        length = re.search(rb"content-length: (\d+)", head.lower())
        assert length is not None, head
        while len(rest) < int(length[1]):
            rest += await self.receive()

    def take_ticket(self) -> None:
        assert self._stream is not None
        self.session = self._stream.session

    async def close(self) -> None:
        if self._stream is not None:
            await trio.aclose_forcefully(self._stream)
            self._stream = None


class Heard:
    """Collector of the delivery delays, in seconds, of ``wanted`` events."""

    def __init__(self, wanted: int) -> None:
        self._wanted = wanted
        self._delays: list[float] = []
        self._all = trio.Event()

    def add(self, delay_seconds: float) -> None:
        self._delays.append(delay_seconds)
        if len(self._delays) == self._wanted:
            self._all.set()

    async def complete(self) -> list[float]:
        with trio.fail_after(60):
            await self._all.wait()
        return self._delays


class Watchers:
    def __init__(self, context: ssl.SSLContext, servers: list[str], count: int, nursery: trio.Nursery) -> None:
        self._context = context
        self._servers = servers
        self._count = count
        self._nursery = nursery
        self._writer = Client(context, servers[0])
        self._clients: list[Client] = []
        self._received = Heard(0)

    async def make_objects(self) -> None:
        async def make(first: int) -> None:
            writer = Client(self._context, self._servers[0])
            for number in range(first, self._count, _AT_ONCE):
                await writer.ask("POST", _CONFIG_MAPS, json.dumps({"metadata": {"name": f"watched-{number}"}}))
            await writer.close()

        async with trio.open_nursery() as nursery:
            for first in range(_AT_ONCE):
                nursery.start_soon(make, first)

    async def watch(self, at_once: int = _AT_ONCE, *, together: bool = False, resume: bool = False) -> float:
        """Reopen all watches and return the seconds until the last one is open."""
        for client in self._clients:
            if resume:
                client.take_ticket()
            await client.close()
        if not resume:
            self._clients = [Client(self._context, self._servers[n % len(self._servers)]) for n in range(self._count)]
        limiter, started = trio.CapacityLimiter(at_once), trio.current_time()
        async with trio.open_nursery() as opening:
            for number, client in enumerate(self._clients):
                opening.start_soon(self._open, number, client, limiter, together)
        return trio.current_time() - started

    async def _open(self, number: int, client: Client, limiter: trio.CapacityLimiter, together: bool) -> None:
        chosen = "" if together else f"&fieldSelector=metadata.name%3Dwatched-{number}"
        news = "watch=true&sendInitialEvents=false&resourceVersionMatch=NotOlderThan"
        answer = b""
        async with limiter:
            while not answer:  # masters limit concurrent handshakes, so retry like a real client
                try:
                    await client.send("GET", f"{_CONFIG_MAPS}?{news}{chosen}")
                    answer = await client.receive()
                except trio.BrokenResourceError:
                    await client.close()
                    await trio.sleep(random.uniform(0.1, 1))
        assert answer.startswith(b"HTTP/1.1 200"), answer[:300]
        self._nursery.start_soon(self._listen, client)

    async def _listen(self, client: Client) -> None:
        with contextlib.suppress(trio.ClosedResourceError):  # closed by ``watch``, which then reconnects
            while data := await client.receive():
                for sent in _MOMENT.findall(data):
                    self._received.add(trio.current_time() - float(sent))

    async def change(self, number: int) -> float:
        """Change one object and return the duration of the write in seconds."""
        started = trio.current_time()
        body = json.dumps({"data": {"at": f"{started:.6f}"}})
        await self._writer.ask("PATCH", f"{_CONFIG_MAPS}/watched-{number}", body, "application/merge-patch+json")
        return trio.current_time() - started

    async def own(self, rate: float, seconds: float) -> dict[str, float]:
        writes: list[float] = []
        count, started = int(rate * seconds), trio.current_time()
        self._received = Heard(count)
        for number in range(count):
            await trio.sleep_until(started + number / rate)
            writes.append(await self.change(number * 7 % self._count))
        delays = await self._received.complete()
        reached = count / (trio.current_time() - started)
        return {
            "p50_ms": 1000 * statistics.median(delays),
            "p99_ms": 1000 * _p99(delays),
            "write_p99_ms": 1000 * _p99(writes),
            "changes_per_second": reached,
        }

    async def together(self) -> dict[str, float]:
        return {"last_s": await self.watch(together=True)}

    async def change_one(self, times: int) -> dict[str, float]:
        last = []
        for _ in range(times):
            self._received = Heard(self._count)
            await self.change(0)
            last.append(1000 * max(await self._received.complete()))
        return {"last_ms": statistics.median(last), "worst_ms": max(last)}

    async def reconnect(self, *, resume: bool) -> dict[str, float]:
        others: list[float] = []

        async def ask() -> None:
            with scope:
                while True:
                    started = trio.current_time()
                    await self._writer.ask("GET", f"{_CONFIG_MAPS}/watched-0")
                    others.append(trio.current_time() - started)
                    await trio.sleep(0.02)

        async with trio.open_nursery() as nursery:
            scope = trio.CancelScope()
            nursery.start_soon(ask)
            taken = await self.watch(self._count, resume=resume)
            scope.cancel()
        return {"last_s": taken, "others_p99_s": _p99(others)}


def _p99(values: list[float]) -> float:
    return sorted(values)[math.ceil(len(values) * 0.99) - 1]


async def main() -> None:
    context = access.ssl_context(access.load([Path(sys.argv[1])]))
    context.set_ecdh_curve(QUICK_CURVE)
    async with trio.open_nursery() as nursery:
        watchers = Watchers(context, sys.argv[2].split(","), int(sys.argv[3]), nursery)
        await watchers.make_objects()
        print("made", flush=True)
        await trio.to_thread.run_sync(sys.stdin.readline)
        await watchers.watch()
        print("ready", flush=True)
        while line := await trio.to_thread.run_sync(sys.stdin.readline):
            match line.split():
                case ["own", rate, seconds]:
                    found: object = await watchers.own(float(rate), float(seconds))
                case ["together"]:
                    found = await watchers.together()
                case ["change", times]:
                    found = await watchers.change_one(int(times))
                case [how]:
                    found = await watchers.reconnect(resume=how == "resume")
            print(json.dumps(found), flush=True)
        nursery.cancel_scope.cancel()


if __name__ == "__main__":
    trio.run(main)
