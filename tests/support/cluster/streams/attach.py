"""A helper that starts a pod with kubectl and waits until it is ready."""

from __future__ import annotations

import json

from tests.cluster.clients.objects import pod
from tests.cluster.clients.programs import Program


def start(kubectl: Program, name: str, script: str, **container: object) -> None:
    wanted = pod(name, script, restartPolicy="Never")
    wanted["spec"]["containers"][0].update(container)
    kubectl("apply", "-f", "-", stdin=json.dumps(wanted))
    kubectl("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=40s")
