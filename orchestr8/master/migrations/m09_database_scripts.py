"""Give existing databases the present start script.

A Deployment changes together with its ReplicaSets, so it starts no rollout. Its next pod gets the script.
"""

from __future__ import annotations

import hashlib

from msgspec.structs import replace

from orchestr8.api.pods.container import Container
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.master.migrations.migration import Migration
from orchestr8.store.view import View

_DATABASE_LABEL = "orchestr8.io/database"
# The SHA-256 of each released script that has changed since. A script that a user has edited stays as it is.
_RELEASED = {"aee9250f1d4047d1": "postgres", "cd49f4d7d53c4bd2": "postgres", "1bdf7fa72c794ef8": "mariadb"}


def _convert(workload: Deployment | ReplicaSet, _view: View) -> Deployment | ReplicaSet:
    template = workload.spec.template
    if _DATABASE_LABEL not in template.metadata.labels:
        return workload
    pod = replace(template.spec, containers=tuple(map(_with_present_script, template.spec.containers)))
    return replace(workload, spec=replace(workload.spec, template=replace(template, spec=pod)))


def _with_present_script(container: Container) -> Container:
    *shell, script = container.command or ("",)
    if (engine := _RELEASED.get(hashlib.sha256(script.encode()).hexdigest()[:16])) is None:
        return container
    return replace(container, command=(*shell, ENGINES[engine].start))


MIGRATION = Migration(kinds=("Deployment", "ReplicaSet"), marker=_DATABASE_LABEL, convert=_convert, is_exported=True)
