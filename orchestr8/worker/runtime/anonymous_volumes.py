"""The volumes that Podman creates for an image's VOLUME paths without a mount, and deletes with their container."""

from __future__ import annotations

import contextlib
import json
from typing import Any

from orchestr8.worker.runtime.base import ContainerNotFound, RuntimeFailed
from orchestr8.worker.runtime.client import PodmanClient
from orchestr8.worker.runtime.podman_containers import PodmanContainers


class PodmanAnonymousVolumes:
    """Podman spares a volume that another container mounts, so a container that is never started keeps it."""

    def __init__(self, client: PodmanClient, containers: PodmanContainers) -> None:
        self._client, self._containers = client, containers

    async def directories(self, container_id: str) -> dict[str, str]:
        return {each["Destination"]: each["Source"] for each in _volumes(await self._containers.report(container_id))}

    async def keep(self, container_id: str, path: str, key: str) -> None:
        report = await self._containers.report(container_id)
        if not (names := [each["Name"] for each in _volumes(report) if each["Destination"] == path]):
            raise RuntimeFailed(f"the container has no anonymous volume at {path}")
        await self.release(key)
        body = {
            "name": _keeper(key),
            "image": report["Image"],
            "command": ["none"],
            "image_volume_mode": "ignore",
            "restart_policy": "no",
            "netns": {"nsmode": "none"},
            "volumes": [{"Name": names[0], "Dest": "/kept"}],
        }
        await self._client.call("POST", "/containers/create", body=body)

    async def find_kept(self, key: str) -> str:
        try:
            (volume,) = _volumes(await self._containers.report(_keeper(key)))
        except ContainerNotFound:
            return ""
        running = await self._client.call(
            "GET", "/containers/json", {"filters": json.dumps({"volume": [volume["Name"]]})}
        )
        if running.json():
            raise RuntimeFailed("the previous container is still using the files that this volume is to get")
        return str(volume["Source"])

    async def release(self, key: str) -> None:
        with contextlib.suppress(ContainerNotFound):
            await self._client.call("DELETE", f"/containers/{_keeper(key)}", {"force": "true", "volumes": "true"})


def _keeper(key: str) -> str:
    return f"o8-kept-{key}"


def _volumes(report: dict[str, Any]) -> list[dict[str, Any]]:
    """Every volume of a pod's spec is a bind mount."""
    return [each for each in report.get("Mounts") or () if each["Type"] == "volume"]
