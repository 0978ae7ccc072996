"""A typical kopf operator: it updates the status, counts timer ticks and cleans up with a finalizer.

test_operator.py starts it with ``kopf run``. It does not import orchestr8.
"""

from __future__ import annotations

from typing import Any

import kopf

GROUP, VERSION, PLURAL = "operators.example.com", "v1", "echoes"


@kopf.on.startup()
def configure(settings: kopf.OperatorSettings, **_: Any) -> None:
    settings.posting.enabled = False
    settings.persistence.finalizer = f"{GROUP}/cleanup"


@kopf.on.create(GROUP, VERSION, PLURAL)
async def on_create(spec: kopf.Spec, patch: kopf.Patch, **_: Any) -> None:
    patch.status["heard"] = spec["text"]


@kopf.timer(GROUP, VERSION, PLURAL, interval=0.2)
async def tick(status: kopf.Status, patch: kopf.Patch, **_: Any) -> None:
    if status.get("ticks", 0) < 3:
        patch.status["ticks"] = status.get("ticks", 0) + 1


@kopf.on.delete(GROUP, VERSION, PLURAL)
async def on_delete(name: str, logger: kopf.Logger, **_: Any) -> None:
    logger.info(f"farewell {name}")
