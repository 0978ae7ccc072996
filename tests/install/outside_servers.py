"""An S3 server and a git server that run next to booted systems."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.cluster.lab import Lab
from tests.cluster.lab.inside import Inside
from tests.install.machine import Machine
from tests.support.backup.servers import Garage
from tests.support.git_server import Repository, git_server

_LOOP_DEVICES = "mknod /dev/loop-control c 10 237; for n in $(seq 0 127); do mknod /dev/loop$n b 7 $n; done"


@contextmanager
def outside_servers(lab: Lab, directory: Path) -> Iterator[tuple[Garage, Repository]]:
    """Start both servers at one address, for systems in 10.0.0.0/24."""
    lab.outside(["sh", "-ec", "ip route add 10.0.0.0/24 dev $(ip -o -4 address show scope global | cut -d' ' -f2)"])
    with (
        Garage(directory / "garage", lab) as s3,
        Inside(lab.segment) as inside,
        git_server(directory, host=s3.ip, inside=inside) as repository,
    ):
        yield s3, repository


def prepare_host(host: Machine, s3: Garage) -> None:
    """Give a system that has just booted a route to the servers, and the devices that ``disk`` volumes need."""
    host.type(f"ip route add {s3.ip} dev eth0; {_LOOP_DEVICES}")
