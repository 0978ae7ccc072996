"""Removes what Podman leaves partly created or partly removed after a power failure or a kill of its service.

Podman records a container in both its database and its storage, and an infra container also in the pod's record. It
updates them one at a time and never repairs them, so each of these states would be permanent:

    a pod without an infra container     invisible in listings, but its name blocks a new sandbox (unless it is pinned)
    a container only in the storage      its name blocks the container's next creation
    a container only in the database     it cannot be inspected, which would fail every listing
    a container with an unsynced layer   the same

None of them runs anything useful. The first two also match a creation in progress, so they are searched for only at
startup and after a failed call, and never for a pod that has a creation in progress.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import trio

from orchestr8.logs import get_logger
from orchestr8.worker.runtime import translate
from orchestr8.worker.runtime.base import LABEL_POD_UID, ContainerNotFound, RuntimeFailed
from orchestr8.worker.runtime.client import PodmanClient

# The storage has no labels. A pod's uid is a UUID, or a 32-digit hash for a static pod.
_OUR_NAME = re.compile(r"o8-([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{32})[-.]")
_FORCE_REMOVE = {"force": "true", "timeout": "0", "volumes": "true"}  # includes the anonymous volumes of the image


class PodmanRepair:
    """Finds and removes leftovers of our pods. Failed removals are retried on the next listing.

    ``on_pod`` receives every pod that a search finds.
    """

    def __init__(self, client: PodmanClient, on_pod: Callable[[Mapping[str, Any]], None]) -> None:
        self._on_pod = on_pod
        self._client = client
        self._are_suspected = True
        self._creating: list[str] = []  # pod uids, once for each creation in progress
        self._spared: set[str] = set()  # pod uids with a creation at any time during the current search
        self._searching = trio.Lock()

    @contextlib.contextmanager
    def creating(self, pod_uid: str) -> Iterator[None]:
        """Wrap a call that creates something for the pod."""
        self._creating.append(pod_uid)
        if self._searching.locked():
            self._spared.add(pod_uid)
        try:
            with self.suspected_on_failure():
                yield
        finally:
            self._creating.remove(pod_uid)

    @contextlib.contextmanager
    def suspected_on_failure(self) -> Iterator[None]:
        """Wrap a call whose failure may cause, or be caused by, a leftover."""
        try:
            yield
        except BaseException:
            self._are_suspected = True
            raise

    async def remove_suspected(self) -> None:
        """If leftovers are suspected, remove pods that have lost their infra container, and storage-only containers."""
        async with self._searching:
            if not self._are_suspected:
                return
            self._are_suspected, self._spared = False, set(self._creating)
            try:
                with self.suspected_on_failure():
                    await self._remove_found()
            except (ContainerNotFound, RuntimeFailed) as error:
                get_logger().warning("failed to search podman for leftovers", why=error.message)

    async def remove_unreadable(self, item: Mapping[str, Any]) -> None:
        """Remove a listed container that cannot be inspected or, for an infra container, its pod.

        Usually it has just been removed, and there is nothing to do.
        """
        await self._remove(f"/pods/{item['Pod']}" if item["IsInfra"] else f"/containers/{item['Id']}")

    async def _remove_found(self) -> None:
        pods = (await self._client.call("GET", "/pods/json")).json()
        for pod in pods:
            self._on_pod(pod)
        found = [
            (pod["Labels"][LABEL_POD_UID], f"/pods/{pod['Id']}")
            for pod in pods
            if translate.is_ours(pod) and pod.get("InfraId") == "" and not translate.is_pinned(pod["Labels"])
        ]
        found += [
            (name[1], f"/containers/{item['Id']}")
            for item in (await self._client.call("GET", "/containers/json", {"all": "true", "external": "true"})).json()
            if item["State"] == "storage" and item["Names"] and (name := _OUR_NAME.match(item["Names"][0]))
        ]
        for pod_uid, path in found:
            if pod_uid in self._spared:
                self._are_suspected = True
            else:
                await self._remove(path)

    async def _remove(self, path: str) -> None:
        try:
            try:
                await self._client.call("DELETE", path, _FORCE_REMOVE)
            except RuntimeFailed:  # Podman may need two calls for a damaged container that is still running
                await self._client.call("DELETE", path, _FORCE_REMOVE)
        except ContainerNotFound:
            return
        except RuntimeFailed as error:
            self._are_suspected = True
            get_logger().warning("failed to remove a podman leftover; will retry", what=path, why=error.message)
        else:
            get_logger().info("removed a podman leftover", what=path)
