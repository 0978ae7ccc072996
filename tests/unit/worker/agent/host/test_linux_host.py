"""Tests that unusual pod specs and pod behaviour cannot crash the agent on a real host."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest
import trio

from orchestr8.api.storage.trash_entry import DELETED, TrashOrigin
from orchestr8.pki.encryption_keys import EncryptionKeys
from orchestr8.worker.agent.host import linux
from orchestr8.worker.agent.host.base import HttpRequest, ProbeFailed, VolumeFile
from orchestr8.worker.agent.host.files import HostFiles
from orchestr8.worker.agent.host.linux import LinuxHost
from orchestr8.worker.agent.host.volumes.base import FsGroupOwnership, VolumeFailed
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from tests.support.volumes.deep_trees import DEPTH, nest_directories

SERVED = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


@pytest.fixture
def host(tmp_path: Path) -> Iterator[LinuxHost]:
    """Yield a host that mounts nothing."""
    volumes = LinuxVolumes(tmp_path, tmp_path / "run")
    volumes.prepare()
    for name in ("pods", "memory"):
        (tmp_path / name).mkdir()
    keys = EncryptionKeys(tmp_path / "pki", Random(0))
    yield LinuxHost(tmp_path, HostFiles(tmp_path, tmp_path / "memory", keys), volumes)
    # pytest cannot remove the deep tree that a failed test leaves
    subprocess.run(["rm", "-rf", str(tmp_path)], check=True)


async def test_pod_with_deeply_nested_directories_is_removed(host: LinuxHost) -> None:
    nest_directories(await host.empty_dir("uid", "scratch", False, 0))
    await host.remove_pod("uid")
    assert await host.pods_with_files() == frozenset()


async def test_volume_with_deeply_nested_directories_is_removed(host: LinuxHost) -> None:
    nest_directories(await host.volumes.ensure_directory("data", make=True))
    files = await host.volumes.ensure_directory("data", make=False)
    await host.volumes.apply_fs_group("uid", "data", files, FsGroupOwnership(gid=os.getgid()))
    assert Path(files, "d/" * DEPTH, "file").stat().st_mode & 0o777 == 0o664
    await host.volumes.remove(TrashOrigin(volume="data", reason=DELETED))
    assert await host.volumes.directories() == frozenset()
    (entry,) = await host.volumes.trash.entries()
    await host.volumes.trash.purge(entry.id)
    assert await host.volumes.trash.entries() == []


async def test_deeply_nested_file_of_a_config_map_is_written_and_replaced(host: LinuxHost) -> None:
    path = "d/" * DEPTH + "file"
    for content in (b"first", b"second"):
        file = VolumeFile(content, 0o644, uid=os.getuid())
        assert Path(await host.write_files("uid", "conf", {path: file}, False), path).read_bytes() == content
    await host.remove_pod("uid")


@pytest.mark.parametrize("path", ["a\0b", "d/" * 3_000 + "file", "n" * 300], ids=["nul", "deep", "long"])
async def test_invalid_file_path_fails_the_volume(host: LinuxHost, path: str) -> None:
    with pytest.raises(VolumeFailed):
        await host.write_files("uid", "conf", {path: VolumeFile(b"", 0o644)}, False)
    with pytest.raises(VolumeFailed):
        await host.volumes.mount_sub_path("uid", "part", await host.empty_dir("uid", "scratch", False, 0), path + "\0")


async def test_hosts_file_is_replaced_without_being_read(host: LinuxHost) -> None:
    hosts = Path(await host.write_pod_file("uid", "hosts", b"127.0.0.1 localhost\n"))
    os.truncate(hosts, 1 << 42)
    await host.write_pod_file("uid", "hosts", b"127.0.0.1 localhost\n")
    assert hosts.stat().st_size == 20


async def ask(host: LinuxHost, answer: bytes, **fields: object) -> tuple[tuple[int, str], bytes]:
    """Probe a server that sends ``answer``. Return the probe's result and the request that the server received."""
    received = b""

    async def converse(stream: trio.SocketStream) -> None:
        nonlocal received
        received = bytes(await stream.receive_some())
        await stream.send_all(answer)

    async with trio.open_nursery() as nursery:
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        nursery.start_soon(trio.serve_listeners, converse, listeners)
        port = listeners[0].socket.getsockname()[1]
        request = HttpRequest(**{"scheme": "http", "host": "127.0.0.1", "port": port, "path": "/", **fields})  # type: ignore[arg-type]
        response = await host.http_get(request)
        nursery.cancel_scope.cancel()
    return response, received


async def test_probe_finishes_on_101_switching_protocols(host: LinuxHost) -> None:
    answer = b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: chat\r\nConnection: Upgrade\r\n\r\n"
    (status, _), _ = await ask(host, answer, headers=(("Upgrade", "chat"),))
    assert status == 101


async def test_probe_supports_non_ascii_paths_and_headers(host: LinuxHost) -> None:
    response, received = await ask(host, SERVED, path="/größe x?a=%20b", headers=(("X-Wort", "schön"),))
    assert response == (200, "ok")
    assert received.startswith(b"GET /gr%C3%B6%C3%9Fe%20x?a=%20b HTTP/1.1\r\n") and "schön".encode() in received


@pytest.mark.parametrize("name", ["a..b", "n" * 70, "a\0b", "\u2028"])
async def test_probe_of_an_invalid_host_name_fails(host: LinuxHost, name: str) -> None:
    with pytest.raises(ProbeFailed):
        await host.http_get(HttpRequest(scheme="http", host=name, port=80, path="/"))
    with pytest.raises(ProbeFailed):
        await host.tcp_connect(name, 80)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("Port 2222\n", {2222}),
        ("#Port 22\nport\t2022 # since May\nPort 22\n", {2022, 22}),
        (
            "ListenAddress 10.0.0.1:2200\nListenAddress [fd00::1]:2201\nListenAddress fd00::1\nListenAddress host\n",
            {2200, 2201},
        ),
        ("PermitRootLogin no\nPortability 5\n", set()),
    ],
)
def test_ssh_ports_are_parsed_from_sshd_config(text: str, expected: set[int]) -> None:
    assert linux.ssh_ports_in([text]) == expected


def test_ssh_ports_include_drop_in_files(tmp_path: Path) -> None:
    assert linux.configured_ssh_ports(tmp_path) == frozenset()
    (tmp_path / "sshd_config.d").mkdir()
    (tmp_path / "sshd_config").write_text("Port 22\n")
    (tmp_path / "sshd_config.d" / "own.conf").write_text("Port 2222\n")
    assert linux.configured_ssh_ports(tmp_path) == {22, 2222}


async def test_pod_that_is_removed_during_a_measurement_has_no_volumes(
    host: LinuxHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(Path, "is_dir", lambda path: True)  # the directory existed a moment before it was listed
        assert await host.volume_bytes("uid") == {}
