"""Parts of Compose projects for the simulated cluster."""

from __future__ import annotations

import json

CRASH = "echo no such table; exit 3"
VOLUMES = {"data": {"external": True}}
CLAIM = {
    "apiVersion": "v1",
    "kind": "PersistentVolumeClaim",
    "metadata": {"name": "data"},
    "spec": {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": "disk",
        "resources": {"requests": {"storage": "1Gi"}},
    },
}


def deploy(directory, services, **rest):
    (directory / "compose.yaml").write_text(json.dumps({"services": services, **rest}))
    return f"deploy {directory} --name shop -n default"
