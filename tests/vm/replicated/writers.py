"""StatefulSets that write records to a claim and acknowledge them to the checker."""

from __future__ import annotations

from tests.cluster import manifests
from tests.cluster.lab.lab import REGISTRY
from tests.cluster.volumes.objects import claim, mount
from tests.support.volumes.checker import PROTOCOL
from tests.vm.qemu import GATEWAY
from tests.vm.replicated.cluster import Object

RECORDS_FILE = "records"

_FILE_RECORDS = f"""
list_records() {{ [ ! -e /data/{RECORDS_FILE} ] || cat /data/{RECORDS_FILE}; }}
append_record() {{ echo "$1" | dd of=/data/{RECORDS_FILE} oflag=append conv=notrunc,fsync status=none; }}
"""
_TABLE_RECORDS = """
list_records() { psql -Atc 'select number from records'; }
append_record() { psql -qc "insert into records values ($1)"; }
"""
_START_POSTGRES = """
if [ ! -e /data/pg ]; then
  rm -rf /data/new; initdb -N -A trust -U postgres --no-locale /data/new; sync; mv /data/new /data/pg; sync
fi
rm -f /data/pg/postmaster.pid
postgres -D /data/pg -k /tmp -c shared_buffers=16MB -c dynamic_shared_memory_type=sysv &
until pg_isready -q; do sleep 1; done
psql -qc 'create table if not exists records (number int primary key)'
"""


def file_writer(port: int) -> Object:
    """Return the spec of a pod that appends to a file.

    It uses the host's network. The worker takes down the links of pods on a frozen volume, which would otherwise hide a
    wrong acknowledgement from the checker.
    """
    return {"containers": [_writer_container(port, _FILE_RECORDS)], "hostNetwork": True}


def patient_writer(port: int) -> Object:
    """Return a file writer that is never evicted, however long its VM is off or too slow to send heartbeats."""
    return file_writer(port) | {"tolerations": [{"operator": "Exists", "effect": "NoExecute"}]}


def postgres_writer(port: int) -> Object:
    """Return the spec of a pod that commits each record to PostgreSQL."""
    main = _writer_container(port, _TABLE_RECORDS, _START_POSTGRES) | {"image": f"{REGISTRY}/postgres:1"}
    return {"containers": [main], "securityContext": {"runAsUser": 65534, "runAsGroup": 65534}}


def stateful_set(name: str, pod_spec: Object, storage_class: str, size: str) -> Object:
    """Return a StatefulSet with one pod, whose claim is ``data-NAME-0``."""
    workload = manifests.stateful_set(name, replicas=1, **pod_spec)
    workload["spec"]["volumeClaimTemplates"] = [claim("data", size, storageClassName=storage_class)]
    return workload


def _writer_container(port: int, functions: str, setup: str = "") -> Object:
    environment = [
        {"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}},
        {"name": "WRITER", "value": functions + PROTOCOL},
    ]
    script = f'set -e\ntrap exit TERM\n{setup}\nnc {GATEWAY} {port} -e sh -ec "$WRITER" & wait $!'
    return manifests.container(script, env=environment, volumeMounts=[mount("data", "/data")])
