"""Tracks the sandboxes that have no infra container (docs/development/design/pods.md).

Such a sandbox is a Podman pod, which stores its labels and groups its containers, and a directory of pinned namespaces
(namespaces.py). The pod is created first and removed first, so a directory without a pod is always a leftover.
"""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Any, TypeVar

import msgspec
import trio

from orchestr8.logs import get_logger
from orchestr8.util.user_namespace import mapped_ids
from orchestr8.worker.runtime import namespaces, translate
from orchestr8.worker.runtime.base import ContainerNotFound, RuntimeFailed, Sandbox, SandboxSpec
from orchestr8.worker.runtime.client import PodmanClient

T = TypeVar("T")

_SELINUX = Path("/sys/fs/selinux/enforce")
_PROBE_SYSCTLS = {"net.ipv4.ping_group_range": "0 0"}  # /proc/sys may be read-only if the host is a container


class PinnedSandboxes:
    """Keeps a directory under ``root`` for each sandbox. Methods raise the runtime's errors."""

    def __init__(self, client: PodmanClient, root: Path) -> None:
        self._client = client
        self._root = root
        self._known: dict[str, Sandbox] = {}  # by ID, without namespaces and containers
        self._mounting = trio.Lock()

    def directory(self, pod_uid: str) -> Path:
        return self._root / pod_uid

    def pod_uids(self) -> set[str]:
        return {sandbox.pod_uid for sandbox in self._known.values()}

    async def are_supported(self) -> bool:
        """Return whether this host can have such sandboxes. An older systemd unit forbids IPC namespaces."""

        def probe() -> bool:
            # A pod's containers get their common SELinux label from the infra container.
            if _SELINUX.exists() or mapped_ids().is_unprivileged:
                return False
            namespaces.pin(self.directory("probe"), _PROBE_SYSCTLS)
            namespaces.unpin(self.directory("probe"))
            return True

        try:
            async with self._mounting:
                return await _in_thread(probe)
        except RuntimeFailed as error:
            get_logger().info("every pod will have an infra container", why=error.message)
            return False

    def remember(self, pod: Mapping[str, Any]) -> None:
        """Record a pod that Podman has listed or inspected, if it is a pinned sandbox."""
        if translate.is_ours(pod) and translate.is_pinned(pod["Labels"]):
            self._known.setdefault(pod["Id"], translate.listed_sandbox(pod["Id"], pod))

    async def create(self, spec: SandboxSpec) -> Sandbox:
        body = translate.pinned_sandbox_body(spec)
        created, now = (await self._client.call("POST", "/pods/create", body=body)).json(), dt.datetime.now(dt.UTC)
        sandbox = Sandbox(id=created["Id"], pod_uid=spec.pod_uid, labels=body["labels"], netns="", created_at=now)
        return await self.start(sandbox, is_new=True)

    async def start(self, sandbox: Sandbox, *, is_new: bool = False) -> Sandbox:
        """Create the sandbox's namespaces. Only a new sandbox replaces existing ones."""
        self._known[sandbox.id] = sandbox
        directory = self.directory(sandbox.pod_uid)

        def start() -> Sandbox:
            if is_new or not namespaces.is_pinned(directory):
                namespaces.pin(directory, translate.initial_sysctls(sandbox))
            return self._with_netns(sandbox)

        async with self._mounting:
            return await _in_thread(start)

    async def container_sysctls(self, sandbox: Sandbox) -> dict[str, str]:
        """Return the sysctls with which a new container leaves the sandbox's values unchanged.

        They cannot be omitted, because Podman would then apply its own defaults to the shared namespaces.
        """
        initial = translate.initial_sysctls(sandbox)
        if not translate.has_applied_sysctls(sandbox):  # 0.3.0 left them to the containers, and none may have started
            return initial
        return await _in_thread(lambda: namespaces.read_sysctls(self.directory(sandbox.pod_uid), initial))

    async def forget(self, sandbox_id: str) -> None:
        """Release the namespaces of a pod that has been removed."""
        async with self._mounting:
            sandbox = self._known.pop(sandbox_id, None)
            if sandbox is not None and sandbox.pod_uid not in self.pod_uids():
                await _in_thread(lambda: namespaces.unpin(self.directory(sandbox.pod_uid)))

    async def list_all(self, with_containers: Collection[str]) -> list[Sandbox]:
        """Return the sandboxes, given the IDs of the pods that their listed containers belong to.

        Podman is asked only about unknown and empty pods, because its list of pods locks every container.
        """
        for sandbox_id in sorted(self._known.keys() ^ with_containers):
            try:
                if sandbox_id in self._known:
                    await self._client.call("GET", f"/pods/{sandbox_id}/exists")
                else:
                    self.remember((await self._client.call("GET", f"/pods/{sandbox_id}/json")).json())
            except ContainerNotFound:
                self._known.pop(sandbox_id, None)
        async with self._mounting:
            known, pod_uids = tuple(self._known.values()), self.pod_uids()

            def read() -> list[Sandbox]:
                for stray in [each for each in self._root.glob("*") if each.name not in pod_uids]:
                    with contextlib.suppress(OSError):  # the next listing tries again
                        namespaces.unpin(stray)
                return [self._with_netns(sandbox) for sandbox in known]

            return await _in_thread(read)

    def _with_netns(self, sandbox: Sandbox) -> Sandbox:
        directory = self.directory(sandbox.pod_uid)
        netns = str(directory / namespaces.NET) if namespaces.is_pinned(directory) else ""
        return msgspec.structs.replace(sandbox, netns=netns)


async def _in_thread(function: Callable[[], T]) -> T:
    try:
        return await trio.to_thread.run_sync(function)
    except OSError as error:
        raise RuntimeFailed(f"cannot manage the namespaces of a sandbox: {error}") from error
