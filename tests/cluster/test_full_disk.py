"""Tests of one host whose volumes, copies and other programs fill its disk, beside writers that call fsync."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from tests.cluster.api import is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.conftest import MakeLab
from tests.cluster.data import database_images
from tests.cluster.data.databases import Databases
from tests.cluster.lab import registry
from tests.cluster.lab.lab import CLIENT_ADDRESS
from tests.cluster.manifests import deployment
from tests.cluster.space import Space, wait_schedulable
from tests.cluster.volumes.objects import volume_of
from tests.support.volumes import full_disk
from tests.support.volumes.checker import Checker
from tests.support.volumes.full_disk import VOLUMES, take_all_but

MIB = 1 << 20
DISK = "/var/lib/orchestr8/worker"
_CONNECT = "export PGHOST=db PGUSER=app PGDATABASE=app PGPASSWORD=$DATABASE_PASSWORD"
_WAIT_SECONDS = 120


@dataclass
class Server:
    cluster: Cluster
    checkers: list[Checker]

    def run(self, script: str) -> str:
        return self.cluster.workers[0].run(["sh", "-c", script], check=False, timeout_seconds=300).stdout.strip()

    def run_in(self, namespace: str, script: str) -> str:
        Space(self.cluster.api, namespace).live_pods("files", 1, seconds=_WAIT_SECONDS)
        command = ("exec", "-n", namespace, "deploy/files", "--", "sh", "-c", script)
        return self.cluster.kubectl(*command, timeout_seconds=300).strip()

    def free_bytes(self) -> int:
        return int(self.run(f"echo $(( $(stat -fc '%a * %S' {DISK}) ))"))

    def count_read_only(self) -> int:
        return int(self.run(f"grep -c ' {VOLUMES}/.*/mnt btrfs ro' /proc/mounts"))

    def wait_for_writes(self) -> list[object]:
        """Return the writers' instances. Each has found every acknowledged record, and ends at its first error."""
        return [each.wait_for_writes() for each in self.checkers]

    def wait_for_problems(self, present: set[str], absent: set[str]) -> None:
        until(
            f"the status reports {present or 'nothing'}, and not {absent}",
            lambda: {each["reason"] for each in self.cluster.status()["problems"]},
            holds=lambda reasons: present <= reasons and not absent & reasons,
            seconds=_WAIT_SECONDS,
        )

    def add_checker(self, stack: contextlib.ExitStack) -> tuple[str, int]:
        listener = self.cluster.inside(socket.create_server, (CLIENT_ADDRESS, 0))
        self.checkers.append(stack.enter_context(contextlib.closing(Checker(listener, _WAIT_SECONDS))))
        return CLIENT_ADDRESS, listener.getsockname()[1]

    def fill_from(self, namespace: str) -> None:
        instances = self.wait_for_writes()
        for _ in range(3):  # the node has a chance to give it more
            fill = "dd if=/dev/zero of=/data/junk bs=1M oflag=append conv=notrunc,fsync 2>&1; sync"
            assert "No space left on device" in self.run_in(namespace, fill)
            assert self.wait_for_writes() == instances
        assert int(self.run_in(namespace, "stat -c %s /data/junk")) > 512 * MIB
        assert self.free_bytes() > 1024 * MIB
        self.wait_for_problems({"VolumeCannotGrow"}, {"DiskPressure", "VolumeReadOnly"})
        self.run_in(namespace, "rm /data/junk; sync")
        unused = full_disk.count_unused_mib(volume_of(Space(self.cluster.api, namespace), "files")["metadata"]["name"])
        until("the space returns", lambda: int(self.run(unused)), holds=lambda mib: mib < 200, seconds=_WAIT_SECONDS)
        write = "dd if=/dev/zero of=/data/more bs=1M count=32 conv=fsync && echo written; true"
        until("it has room again", lambda: self.run_in(namespace, write), holds=bool, seconds=_WAIT_SECONDS)
        assert self.wait_for_writes() == instances


@pytest.fixture(scope="module")
def host(session_lab_of: MakeLab) -> Iterator[Server]:
    """The worker and its volumes share 4 GiB. The master has another disk, or it could record no report."""
    with session_lab_of("h1", registry=True) as lab, Cluster(lab, ["h1"], ["h1"]) as cluster:
        file = lab.directory / "disk"
        mount = f"mkdir -p {DISK}; mount -o loop {file} {DISK}; rmdir {DISK}/lost+found; chmod 700 {DISK}"
        lab["h1"].run(["sh", "-ec", f"mkfs.ext4 -qm0 {file} 4G; {mount}"])
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        with contextlib.ExitStack() as stack:
            server = Server(cluster, [])
            ledger = full_disk.file_writer(registry.BUSYBOX, server.add_checker(stack))
            Space(cluster.api, "default").create(*full_disk.on_own_claim("ledger", ledger))
            yield server


@pytest.fixture
def server(host: Server) -> Iterator[Server]:
    wait_schedulable(host.cluster.api)
    host.wait_for_writes()
    until("the node has its reserve", lambda: host.run(f"ls {VOLUMES}/.reserve"), holds=bool)
    yield host
    host.run(f"rm -f {DISK}/filler")
    host.cluster.repair()


@pytest.fixture(scope="module")
def applications(host: Server) -> Iterator[None]:
    """A managed PostgreSQL with a writer, and an application whose volume may grow."""
    cluster, default = host.cluster, Space(host.cluster.api, "default")
    image = database_images.push(cluster, f"postgres:{database_images.OLD_POSTGRES}")
    wait_schedulable(cluster.api)
    Databases(cluster, default).run("database", "create", "postgres", "db", "--size=256Mi", "--image", image)
    cluster.kubectl("create", "namespace", "shop")
    Space(cluster.api, "shop").create(*full_disk.on_own_claim("files", full_disk.idler(registry.BUSYBOX)))
    with contextlib.ExitStack() as stack:
        main = full_disk.table_writer(image, host.add_checker(stack), _CONNECT)
        default.create(
            deployment("table", replicas=1, containers=[main | {"envFrom": [{"secretRef": {"name": "db"}}]}])
        )
        yield
        host.checkers.pop()


def fill_without_worker(server: Server) -> None:
    server.cluster.stop("h1", "worker")
    server.run(f"rm {VOLUMES}/.reserve; for each in {VOLUMES}/*/disk-*/mnt; do fstrim $each; done")

    def fill() -> int:
        server.run(take_all_but(DISK, 0))  # trimmed blocks become free later
        return server.count_read_only()

    until("a volume is read-only", fill, holds=bool, seconds=_WAIT_SECONDS)


def test_volume_that_turned_read_only_returns_with_every_acknowledged_write(server: Server) -> None:
    (before,) = Space(server.cluster.api, "default").pods("ledger")
    fill_without_worker(server)
    server.run(f"rm {DISK}/filler")
    server.cluster.repair()
    server.wait_for_writes()
    (after,) = Space(server.cluster.api, "default").live_pods("ledger", 1)
    assert after["metadata"]["uid"] == before["metadata"]["uid"]
    until(
        "the node reports it",
        lambda: {each["reason"] for each in server.cluster.api.items("/api/v1/events")},
        holds={"VolumeReadOnly", "VolumeRemounted"}.issubset,
    )


@pytest.mark.slow
@pytest.mark.usefixtures("applications")
class TestBesidePostgres:
    def test_copy_is_stopped_and_no_neighbour_notices(self, server: Server) -> None:
        checksum = server.run_in("shop", "head -c 80000000 /dev/urandom >/data/photos; md5sum /data/photos")
        Databases(server.cluster, Space(server.cluster.api, "shop")).run("clone", "shop", "preview")
        server.fill_from("preview")
        assert [server.run_in(each, "md5sum /data/photos") for each in ("shop", "preview")] == [checksum] * 2
        assert server.run(f"ls {VOLUMES}/*/disk-*/seeds")
        server.cluster.kubectl("delete", "namespace", "preview", timeout_seconds=_WAIT_SECONDS)

        def purge() -> int:
            server.cluster.cli("volume", "purge", "--all", "--yes", check=False)  # the trash may still be empty
            return server.free_bytes()

        until("the copy's snapshots are gone", purge, holds=lambda free: free > 3000 * MIB, seconds=_WAIT_SECONDS)

    def test_volume_is_stopped_and_no_neighbour_notices(self, server: Server) -> None:
        server.fill_from("shop")

    def test_program_that_writes_until_the_disk_is_full_causes_no_io_error(self, server: Server) -> None:
        instances = server.wait_for_writes()
        server.run(f"dd if=/dev/zero of={DISK}/filler bs=1M oflag=direct")
        assert server.free_bytes() < 16 * MIB
        assert server.wait_for_writes() == instances and not server.count_read_only()

    def test_writers_continue_on_the_reserve_after_one_fallocate(self, server: Server) -> None:
        server.run(take_all_but(DISK, 0))
        until("the reserve is released", lambda: server.run(f"ls {VOLUMES}/.reserve"), holds="".__eq__)
        server.run(f"rm {DISK}/filler")
        server.wait_for_writes()
        assert not server.count_read_only()

    def test_volume_waits_for_room_and_its_application_is_not_healthy(self, server: Server) -> None:
        fill_without_worker(server)
        server.run(f"truncate -s -40M {DISK}/filler")  # enough for the worker, but not to mount a volume
        server.cluster.repair()
        server.wait_for_problems({"VolumeReadOnly", "DiskPressure"}, set())
        default = Space(server.cluster.api, "default")
        until("a pod is not ready", lambda: default.objects("Pod"), holds=lambda pods: not all(map(is_live, pods)))
        server.run(f"rm {DISK}/filler")
        server.wait_for_writes()
        server.wait_for_problems(set(), {"VolumeReadOnly", "VolumeNotReady", "DiskPressure"})
