"""Give the pods of existing databases the present start script, without restarting them."""

from __future__ import annotations

import hashlib

from msgspec.structs import replace

from orchestr8.api.pods.pod import Pod
from orchestr8.applications.databases.engines import ENGINES, POSTGRES

# The SHA-256 of each released script that has changed since. A script that a user has edited stays as it is.
_RELEASED = {"aee9250f1d4047d1": POSTGRES, "cd49f4d7d53c4bd2": POSTGRES, "1bdf7fa72c794ef8": "mariadb"}


def with_present_script(pod: Pod) -> Pod:
    containers = list(pod.spec.containers)
    for index, each in enumerate(containers):
        if each.command and (engine := _RELEASED.get(hashlib.sha256(each.command[-1].encode()).hexdigest()[:16])):
            containers[index] = replace(each, command=(*each.command[:-1], ENGINES[engine].start))
    return replace(pod, spec=replace(pod.spec, containers=tuple(containers)))
