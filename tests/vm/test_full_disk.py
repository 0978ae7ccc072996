"""Power cuts on Debian 12's kernel while a volume, a copy or another program fills the disk under thin volumes."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from tests.cluster.data import postgres
from tests.cluster.images import archives
from tests.cluster.lab.inside import entered
from tests.support.vm.platforms import PLATFORMS
from tests.support.volumes import full_disk
from tests.support.volumes.checker import Checker
from tests.support.volumes.full_disk import VOLUMES, take_all_but
from tests.vm.cluster import BUSYBOX, Cluster, installed
from tests.vm.qemu import GATEWAY, TIMEOUT_SECONDS, until
from tests.vm.volumes import MOUNTS

MIB = 1 << 20
_FOR_A_COPY_MIB, _FOR_A_VOLUME_MIB = 5200, 3500  # the free space of which each may take about 1 GiB
POSTGRES = "docker.io/library/postgres:1"
_START_POSTGRES = """
if [ ! -e /data/pg ]; then
  rm -rf /data/new; initdb -N -A trust -U postgres --no-locale /data/new; sync; mv /data/new /data/pg; sync
fi
rm -f /data/pg/postmaster.pid
(postgres -D /data/pg -k /tmp -c shared_buffers=16MB -c dynamic_shared_memory_type=sysv; kill $$$$) &
"""
_FILL = "dd if=/dev/zero of=/data/junk bs=1M oflag=append conv=notrunc,fsync"


@dataclass
class Server:
    cluster: Cluster
    checkers: list[Checker]

    def run_in(self, namespace: str, script: str) -> str:
        def attempt() -> str:
            command = ("exec", "-n", namespace, "deploy/files", "--", "sh", "-c", f"{script}; echo ran")
            return self.cluster.kubectl(*command, check=False)

        return until(f"the pod in {namespace} runs a command", attempt).removesuffix("ran").strip()

    def free_bytes(self) -> int:
        return int(self.cluster.vm.run("echo $(( $(stat -fc '%a * %S' /srv) ))"))

    def volume_of(self, namespace: str, claim: str) -> str:
        return self.cluster.kubectl("get", "pvc", claim, "-n", namespace, "-o", "jsonpath={.spec.volumeName}")

    def wait_for_writes(self) -> list[object]:
        return [each.wait_for_writes() for each in self.checkers]

    def cut_power(self, images: list[str]) -> None:
        """Check the images as the cut has left them, and then start the worker."""
        vm = self.cluster.vm
        vm.power_off()
        vm.power_on()
        for image in images:
            assert "no error found" in vm.run(f"btrfs check --readonly {image} 2>&1")
        vm.run("systemctl start --no-block orchestr8-worker")

    def cut_power_while_filling(self, namespace: str, images: list[str]) -> None:
        """Until the cut, no write of the neighbours fails."""
        instances, before = self.wait_for_writes(), self.free_bytes()
        self.run_in(namespace, f"({_FILL} >/dev/null 2>&1 &)")
        until("the disk is filling", lambda: self.free_bytes() < before - 300 * MIB)
        assert [each.ledger.instances[-1] for each in self.checkers] == instances
        self.cut_power(images)
        self.wait_for_writes()

    def fill_and_empty(self, namespace: str) -> None:
        instances = self.wait_for_writes()
        assert "No space left on device" in self.run_in(namespace, f"{_FILL} 2>&1")
        assert self.wait_for_writes() == instances
        assert int(self.run_in(namespace, "stat -c %s /data/junk")) > 512 * MIB and self.free_bytes() > 1024 * MIB
        self.run_in(namespace, "rm /data/junk; sync")
        unused = full_disk.count_unused_mib(self.volume_of(namespace, "files"))
        until("the space has returned", lambda: int(self.cluster.vm.run(unused)) < 200)


@pytest.fixture(scope="module")
def debian12() -> Iterator[Cluster]:
    with installed(*PLATFORMS["debian12"]) as cluster:
        cluster.load_busybox()
        archive = cluster.vm.network.directory / "postgres.tar"
        archives.oci(archive, postgres.build_image(), POSTGRES)
        cluster.vm.copy(archive, "/root/postgres.tar")
        cluster.vm.run("orchestr8 image load postgres.tar && systemctl disable orchestr8-worker")
        yield cluster


@pytest.fixture(scope="module")
def server(debian12: Cluster) -> Iterator[Server]:
    with entered(debian12.vm.network.name):
        listeners = [socket.create_server((GATEWAY, 0)) for _ in range(2)]
    ledger = full_disk.file_writer(BUSYBOX, listeners[0].getsockname())
    table = full_disk.table_writer(POSTGRES, listeners[1].getsockname(), _START_POSTGRES) | {"volumeMounts": MOUNTS}
    debian12.apply(
        *full_disk.on_own_claim("ledger", ledger),
        *full_disk.on_own_claim("table", table, securityContext={"runAsUser": 65534, "runAsGroup": 65534}),
    )
    debian12.kubectl("create", "namespace", "shop")
    for each in full_disk.on_own_claim("files", full_disk.idler(BUSYBOX)):
        debian12.apply(each | {"metadata": each["metadata"] | {"namespace": "shop"}})
    with contextlib.ExitStack() as stack:
        server = Server(
            debian12, [stack.enter_context(contextlib.closing(Checker(each, TIMEOUT_SECONDS))) for each in listeners]
        )
        server.wait_for_writes()
        debian12.vm.run(f"{take_all_but('/srv', _FOR_A_COPY_MIB, 'ballast')}; sync")
        yield server


@pytest.fixture
def images(server: Server) -> list[str]:
    return [f"{VOLUMES}/{server.volume_of('default', each)}/disk-*/*.img" for each in ("ledger", "table")]


def test_a_copy_that_fills_the_disk_keeps_its_data_across_a_power_cut(server: Server, images: list[str]) -> None:
    checksum = server.run_in("shop", "head -c 80000000 /dev/urandom >/data/photos; sync; md5sum /data/photos")
    server.cluster.vm.run("orchestr8 clone shop preview --timeout=15m")
    server.cut_power_while_filling("preview", images)
    server.fill_and_empty("preview")
    assert [server.run_in(each, "md5sum /data/photos") for each in ("shop", "preview")] == [checksum] * 2
    assert server.cluster.vm.run(f"ls {VOLUMES}/*/disk-*/seeds")
    server.cluster.kubectl("delete", "namespace", "preview")

    def is_purged() -> bool:
        server.cluster.vm.attempt("orchestr8 volume purge --all --yes")  # the trash may still be empty
        return server.free_bytes() > (_FOR_A_COPY_MIB - 500) * MIB

    until("the copy's snapshots are gone", is_purged)


def test_a_volume_grows_until_it_is_stopped_and_gives_the_space_back(server: Server, images: list[str]) -> None:
    server.cluster.vm.run(f"{take_all_but('/srv', _FOR_A_VOLUME_MIB, 'ballast')}; sync")
    server.cut_power_while_filling("shop", images)
    server.fill_and_empty("shop")


def test_a_host_boots_with_a_disk_that_was_filled_while_its_worker_was_down(server: Server, images: list[str]) -> None:
    vm = server.cluster.vm
    server.wait_for_writes()
    vm.run(f"systemctl stop orchestr8-worker; {take_all_but('/srv', 0)}; sync /srv/filler")
    until("a volume is read-only", lambda: vm.run(f"grep -c ' {VOLUMES}/.* btrfs ro' /proc/mounts || true") != "0")
    server.cut_power(images)
    until("the reserve is released", lambda: vm.attempt(f"test -e {VOLUMES}/.reserve").returncode)
    server.wait_for_writes()
    vm.run("rm /srv/filler")
    server.wait_for_writes()
    until("the reserve is back", lambda: not vm.attempt(f"test -e {VOLUMES}/.reserve").returncode)


def test_read_only_volumes_return_without_a_reboot(server: Server, images: list[str]) -> None:
    vm = server.cluster.vm
    server.wait_for_writes()
    vm.run(f"systemctl stop orchestr8-worker; rm {VOLUMES}/.reserve; {take_all_but('/srv', 0)}")
    until("a volume is read-only", lambda: vm.run(f"grep -c ' {VOLUMES}/.* btrfs ro' /proc/mounts || true") != "0")
    vm.run("rm /srv/filler; systemctl start --no-block orchestr8-worker")
    server.wait_for_writes()
    until("the node reports it", lambda: "VolumeRemounted" in server.cluster.kubectl("get", "events", "-A"))
    server.cut_power(images)
    server.wait_for_writes()
