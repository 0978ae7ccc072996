"""The workloads of the tests that fill a host's disk. checker.py checks what the writers keep."""

from __future__ import annotations

from typing import Any

from orchestr8.api.well_known import AUTO_GROW
from tests.cluster.manifests import FOR_EVER, container, deployment
from tests.cluster.volumes.objects import claim, mount
from tests.support.volumes.checker import PROTOCOL

Object = dict[str, Any]
VOLUMES = "/var/lib/orchestr8/worker/volumes"
# Each record needs new blocks. It starts a line, so that a torn one does not spoil the next.
_FILE_RECORDS = r"""
list_records() { [ ! -e /data/records ] || awk 'length == 8190 { print $1 }' /data/records; }
append_record() {
  printf '\n%-8190s\n' "$1" | dd of=/data/records bs=8k iflag=fullblock oflag=append conv=notrunc,fsync status=none
}
"""
_TABLE_RECORDS = """
list_records() { psql -Atc 'select number from records'; }
append_record() { psql -qc "insert into records values ($1, repeat('x', 1500))"; }
"""
_CREATE_TABLE = "until psql -qc 'create table if not exists records (number int primary key, x text)'; do sleep 1; done"


def growing_claim(name: str) -> Object:
    described = claim(name, "256Mi", storageClassName="disk")
    described["metadata"]["annotations"] = {AUTO_GROW: "true"}
    return described


def on_own_claim(name: str, main: Object, **spec: Any) -> list[Object]:
    """Return a growing claim, and a Deployment that has it as the volume ``data``."""
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
    return [growing_claim(name), deployment(name, replicas=1, containers=[main], volumes=volumes, **spec)]


def idler(image: str) -> Object:
    return container(FOR_EVER, image=image, volumeMounts=[mount("data", "/data")])


def file_writer(image: str, checker: tuple[str, int]) -> Object:
    """It uses a subPath, which is a mount of its own on the host."""
    return _writer(image, checker, _FILE_RECORDS) | {"volumeMounts": [mount("data", "/data", subPath="ledger")]}


def table_writer(image: str, checker: tuple[str, int], setup: str) -> Object:
    """``setup`` starts PostgreSQL, or tells psql where it is."""
    return _writer(image, checker, _TABLE_RECORDS, f"{setup}\n{_CREATE_TABLE}")


def take_all_but(directory: str, left_mib: int, name: str = "filler") -> str:
    """Return a command that takes the disk in one call, and with 0 also the blocks that are reserved for root."""
    size = f"$(( $(stat -fc '{'%a' if left_mib else '%f'} * %S' {directory}) - {left_mib << 20} ))"
    end = f"$(stat -c %s {directory}/{name} 2>/dev/null || echo 0)"
    return f"fallocate -o {end} -l {size} {directory}/{name}" + ("" if left_mib else " || true")


def count_unused_mib(volume: str) -> str:
    """Return a command that prints what an image takes, beyond the file ``junk`` that a snapshot may still hold."""
    disk = f"{VOLUMES}/{volume}/disk-*"
    held = f"$( (echo 0; du -m {disk}/mnt/*/files/junk 2>/dev/null) | sort -n | tail -1 | cut -f1)"
    return f"echo $(( $(du -m {disk}/*.img | cut -f1) - {held} ))"


def _writer(image: str, checker: tuple[str, int], functions: str, setup: str = "") -> Object:
    """A failed write ends the connection. The checker then sees a new instance, without a restart's backoff."""
    environment = [{"name": "NODE", "value": "host"}, {"name": "WRITER", "value": functions + PROTOCOL}]
    loop = f'while :; do nc {checker[0]} {checker[1]} -e sh -ec "$WRITER"; sleep 1; done & wait'
    return container(f"trap exit TERM\n{setup}\n{loop}", image=image, env=environment)
