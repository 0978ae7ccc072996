"""Manifests that cause problems, and the label of a test that follows a problem's advice."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

Test = TypeVar("Test")
IMAGE, MISSING_IMAGE = "registry.test/web:1", "registry.test/wbe:1"
CRASH = ["sh", "-c", "echo starting; echo SMTP_HOST is not set; exit 3"]
_VERSIONS = {"Pod": "v1", "ReplicationController": "v1", "Job": "batch/v1", "CronJob": "batch/v1"}


def fixes(*reasons: str) -> Callable[[Test], Test]:
    """Declare that a test causes these problems, runs the printed command and sees them go.

    test_every_reason.py reads the declarations from the source.
    """
    return lambda test: test


def workload(kind: str = "Deployment", name: str = "web", volumes: Any = (), **container: Any) -> dict[str, Any]:
    labels = {"app": name}
    containers = [{"name": "web", "image": IMAGE, **container}]
    pod = {"containers": containers, "volumes": list(volumes), "terminationGracePeriodSeconds": 1}
    template = {"metadata": {"labels": labels}, "spec": pod}
    job = {"backoffLimit": 0, "template": {"spec": {**pod, "restartPolicy": "Never"}}}
    spec = {
        "Pod": pod,
        "Job": job,
        "CronJob": {"schedule": "* * * * *", "jobTemplate": {"spec": job}},
        "ReplicationController": {"template": template},
    }.get(kind, {"selector": {"matchLabels": labels}, "template": template})
    return {"apiVersion": _VERSIONS.get(kind, "apps/v1"), "kind": kind, "metadata": {"name": name}, "spec": spec}
