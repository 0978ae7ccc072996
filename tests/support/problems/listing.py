"""Builders of objects, conditions and events that indicate problems."""

from __future__ import annotations

import datetime as dt
from typing import Any

from orchestr8.api.encoding import codec
from orchestr8.api.meta import Object

NOW = dt.datetime(2026, 11, 24, 12, 0, tzinfo=dt.UTC)
EARLIER, JUST_NOW = "2026-11-24T11:55:00Z", "2026-11-24T11:59:55Z"
QUOTA = "exceeded quota: small, requested: pods=1, used: pods=2, limited: pods=2"


def made(kind: str, name: str = "web", metadata: dict[str, Any] | None = None, **parts: Any) -> Object:
    place = {} if kind in ("Node", "LoadedImage", "ClusterSettings", "IngressClass") else {"namespace": "shop"}
    head = {"name": name, "uid": f"uid-{name}", "creationTimestamp": EARLIER, **place, **(metadata or {})}
    return codec.from_builtins(kind, {"metadata": head, **parts})


def condition(kind: str, status: str, **more: str) -> dict[str, str]:
    return {"type": kind, "status": status, "lastTransitionTime": EARLIER, **more}


def event(kind: str, reason: str, message: str, at: str = EARLIER) -> Object:
    about = {"kind": kind, "name": "web", "uid": "uid-web"}
    times = {"firstTimestamp": at, "lastTimestamp": at}
    return made("Event", f"web.{reason.lower()}", involvedObject=about, reason=reason, message=message, **times)


STUCK = {"updatedReplicas": 1, "availableReplicas": 2}
STUCK["conditions"] = [condition("Progressing", "False", reason="ProgressDeadlineExceeded")]  # type: ignore[assignment]
OWNED = {"ownerReferences": [{"kind": "Deployment", "name": "web", "uid": "d", "controller": True}]}
NO_CLASS = event("PersistentVolumeClaim", "ProvisioningFailed", 'storageclass "ssd" not found')
