"""Remove what Podman leaves half made or half removed when the power is cut or its service is killed.

Podman keeps a container in two places, its database and its storage, and a pod's first process in a third, the pod's
record. It changes them one after the other and never repairs them. Each of these states would last for ever:

    a pod without its first process        no listing shows it, and its name refuses the pod a new sandbox
    a container in the storage alone       its name refuses the container's next creation
    a container in the database alone      it cannot be inspected, which would fail every listing

None of them runs anything that is wanted. The first two are also what a creation under way looks like, so they are
looked for only at the start and after a call that failed, and never for a pod for which something is being created.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Mapping
from typing import Any

import trio

from orchestr8.logs import get_logger
from orchestr8.worker.runtime import translate
from orchestr8.worker.runtime.base import LABEL_POD_UID, ContainerNotFound, RuntimeFailed
from orchestr8.worker.runtime.client import PodmanClient

# The storage keeps no labels. A pod's uid is a UUID, or 32 digits of a hash for a static pod.
_OUR_NAME = re.compile(r"o8-([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{32})[-.]")
_AT_ONCE = {"force": "true", "timeout": "0", "volumes": "true"}  # the volumes that a container's image declares


class PodmanRepair:
    """Find and remove the leftovers of our pods. What cannot be removed is tried again with the next listing."""

    def __init__(self, client: PodmanClient) -> None:
        self._client = client
        self._are_suspected = True
        self._creating: list[str] = []  # the uid of the pod, once for each call under way
        self._spared: set[str] = set()  # the same, for calls at any time since the present search began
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
        """Wrap a call whose failure may be the cause of a leftover, or be caused by one."""
        try:
            yield
        except BaseException:
            self._are_suspected = True
            raise

    async def remove_suspected(self) -> None:
        """Remove pods without a first process and containers that only the storage knows, if there may be any."""
        async with self._searching:
            if not self._are_suspected:
                return
            self._are_suspected, self._spared = False, set(self._creating)
            try:
                with self.suspected_on_failure():
                    await self._remove_found()
            except (ContainerNotFound, RuntimeFailed) as error:
                get_logger().warning("podman cannot be searched for leftovers", why=error.message)

    async def remove_unreadable(self, item: Mapping[str, Any]) -> None:
        """Remove a listed container that cannot be inspected, and with a first process its pod.

        As a rule it has just been removed, and nothing is left to do.
        """
        await self._remove(f"/pods/{item['Pod']}" if item["IsInfra"] else f"/containers/{item['Id']}")

    async def _remove_found(self) -> None:
        found = [
            (pod["Labels"][LABEL_POD_UID], f"/pods/{pod['Id']}")
            for pod in (await self._client.call("GET", "/pods/json")).json()
            if translate.is_ours(pod) and pod.get("InfraId") == ""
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
                await self._client.call("DELETE", path, _AT_ONCE)
            except RuntimeFailed:  # of a damaged container that still runs, Podman may remove only a part at first
                await self._client.call("DELETE", path, _AT_ONCE)
        except ContainerNotFound:
            return
        except RuntimeFailed as error:
            self._are_suspected = True
            get_logger().warning("a leftover of podman cannot be removed yet", what=path, why=error.message)
        else:
            get_logger().info("removed a leftover of podman", what=path)
