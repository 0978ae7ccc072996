"""Tests of a real master process, on its own loopback address, that one user floods over HTTPS."""

from __future__ import annotations

import datetime as dt
import itertools
import json
import os
import signal
import ssl
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from orchestr8 import limits
from orchestr8.client import access
from orchestr8.pki import files
from orchestr8.pki.certificates import ADMINS, CertificateSubject
from tests.cluster.api import QUICK_CURVE
from tests.support.kubeconfigs import render_kubeconfig

ORCHESTR8 = str(Path(sys.executable).with_name("orchestr8"))
HOST = f"127.{64 + os.getpid() // 65536 % 64}.{os.getpid() // 256 % 256}.{os.getpid() % 256 or 1}"
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
CONNECTIONS = limits.HTTP_QUEUE_PER_USER + 30  # opened by the flooding user; more than the per-user queue holds
PODS = "/api/v1/namespaces/default/pods"
# This body takes milliseconds to parse but is too short to be parsed in a thread. Cheap requests would all be served
# without queueing.
COSTLY = json.dumps(
    {
        "metadata": {"name": "costly"},
        "spec": {
            "containers": [{"name": "c", "image": "a"}],
            "tolerations": [{"key": f"k{number}"} for number in range(700)],
        },
    }
)
GETS = 20
START_SECONDS = 120


@pytest.fixture
def master(tmp_path: Path) -> Iterator[Path]:
    """Start the master and return its directory."""
    places = [f"--data-dir={tmp_path}/master", f"--config={tmp_path}/master.toml"]
    init = [ORCHESTR8, "master", "init", "--name=m1", f"--address={HOST}", f"--kubeconfig={tmp_path}/admin", *places]
    subprocess.run(init, check=True, capture_output=True)
    with (tmp_path / "log").open("wb") as log:
        process = subprocess.Popen(
            [ORCHESTR8, "master", f"--config={tmp_path}/master.toml", f"--set=master.listen={HOST}"],
            stdout=log,
            stderr=log,
        )
    try:
        yield tmp_path
    finally:
        process.send_signal(signal.SIGTERM)
        ended = process.wait(timeout=60)
    assert ended == 0, (tmp_path / "log").read_text()


class Client:
    """One connection of an administrator. It reads each response in full and discards the body."""

    def __init__(self, directory: Path, user: str) -> None:
        authority = files.load_authority(directory / "master" / "pki")
        assert authority is not None
        file = directory / f"{user}.kubeconfig"
        file.write_text(
            render_kubeconfig(
                authority, CertificateSubject(user, ADMINS), [f"https://{HOST}:6443"], dt.datetime.now(dt.UTC)
            )
        )
        self._tls = access.ssl_context(access.load([file]))
        self._tls.set_ecdh_curve(QUICK_CURVE)
        self._stream: trio.SSLStream[trio.SocketStream] | None = None

    def again(self) -> Client:
        """Open another connection of the same user."""
        other = object.__new__(Client)
        other._tls, other._stream = self._tls, None
        return other

    async def ask(self, method: str, path: str, body: str = "") -> tuple[int, dict[str, str]]:
        """Return the status and headers of a response."""
        if self._stream is None:
            tcp = await trio.open_tcp_stream(HOST, 6443)
            self._stream = trio.SSLStream(tcp, self._tls, server_hostname=HOST, https_compatible=True)
        head = f"{method} {path} HTTP/1.1\r\nhost: m1\r\ncontent-type: application/json\r\ncontent-length: {len(body)}"
        await self._stream.send_all(f"{head}\r\n\r\n{body}".encode())
        answer = b""
        while b"\r\n\r\n" not in answer:
            answer += await self._receive()
        start, _, rest = answer.partition(b"\r\n\r\n")
        status, *fields = start.decode().split("\r\n")
        headers = dict(field.split(": ", 1) for field in fields)
        missing = int(headers["content-length"]) - len(rest)
        while missing > 0:
            missing -= len(await self._receive())
        return int(status.split()[1]), headers

    async def close(self) -> None:
        if self._stream is not None:
            await trio.aclose_forcefully(self._stream)
            self._stream = None

    async def _receive(self) -> bytes:
        assert self._stream is not None
        data = bytes(await self._stream.receive_some(65_536))
        assert data, "the master closed the connection"
        return data


async def _ready(client: Client) -> None:
    """Wait until the master is ready."""
    with trio.fail_after(START_SECONDS):
        while True:
            try:
                if (await client.ask("GET", "/readyz"))[0] == 200:
                    return
            except (OSError, ssl.SSLError, trio.BrokenResourceError):
                await client.close()
            await trio.sleep(0.05)


async def test_flooding_client_gets_429_while_others_are_served(master: Path) -> None:
    alice, mallory = Client(master, "alice"), Client(master, "mallory")
    await _ready(alice)
    status_counts: Counter[int] = Counter()
    waits: set[str] = set()
    refused = trio.Event()

    async def flood(number: int, client: Client) -> None:
        try:
            await ask_for_ever(number, client)
        finally:
            await client.close()

    async def ask_for_ever(number: int, client: Client) -> None:
        for index in itertools.count():
            if index % 8:
                status, headers = await client.ask("POST", f"{PODS}?dryRun=All", COSTLY)
            else:
                name = f"m-{number}-{index}"
                status, headers = await client.ask("POST", CONFIG_MAPS, f'{{"metadata": {{"name": "{name}"}}}}')
            status_counts[status] += 1
            if status == 429:
                waits.add(headers["retry-after"])
                refused.set()

    assert (await alice.ask("POST", CONFIG_MAPS, '{"metadata": {"name": "a"}}'))[0] == 201
    flooders = [mallory.again() for _ in range(CONNECTIONS)]
    # Connect one at a time: on a busy machine, concurrent handshakes are so slow that the master closes them.
    for client in flooders:
        await _ready(client)
    with trio.fail_after(START_SECONDS):
        async with trio.open_nursery() as nursery:
            for number, client in enumerate(flooders):
                nursery.start_soon(flood, number, client)
            await refused.wait()
            before = status_counts[201]
            served = 0
            while served < GETS:
                status, _ = await alice.ask("GET", f"{CONFIG_MAPS}/a")
                assert status != 429, "a user who is not flooding was throttled"
                served += status == 200
            meanwhile = status_counts[201] - before
            nursery.cancel_scope.cancel()
    await alice.close()
    assert waits == {"1"}
    assert status_counts.keys() <= {201, 429, 503, 504} and status_counts[201], status_counts
    assert meanwhile / GETS < 80, "other users wait behind the flooding user's requests"
