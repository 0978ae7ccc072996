"""Determines each container's state from Podman's reports and from the processes themselves.

Podman's report is wrong for a process that has just exited or whose monitor was killed. Each report is therefore
combined with the observations of processes.py, and re-read until the exit code is known. Results are cached, so a
listing needs no calls for unchanged containers.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterable
from typing import Any

import trio

from orchestr8 import limits
from orchestr8.worker.runtime import translate
from orchestr8.worker.runtime.base import ContainerNotFound, ContainerPhase, RuntimeContainer, RuntimeFailed
from orchestr8.worker.runtime.client import PodmanClient, poll_pauses
from orchestr8.worker.runtime.processes import ProcessWatcher, is_conmon

_SETTLE_POLL_SECONDS = 0.01
_INSPECT_TRIES = 10
_SIGKILL_WAIT_SECONDS = 10
_EXIT_INSPECTION_SECONDS = 5  # how long an inspection may delay the cancellation of ``wait_exited``
_NOT_FOUND_MESSAGES = ("no such container", "container not known", "layer not known")
# Podman does not sync a new layer's `link` file. If a power cut leaves it empty, the container is lost for good.
_EMPTY_LINK = re.compile(r"getting graph driver info .*: readlink \S+/overlay(/l)?: invalid argument")


class PodmanContainers:
    """Inspects our containers and caches the results. For ``on_end``, see ProcessWatcher.

    By container ID, ``pods`` holds the pod UID (including for infra containers), ``states`` the last inspected state,
    and ``logs`` the log path.
    """

    def __init__(self, client: PodmanClient, nursery: trio.Nursery, on_end: Callable[[str, str], None]) -> None:
        self.watcher = ProcessWatcher(nursery, on_end)
        self.pods: dict[str, str] = {}
        self.states: dict[str, RuntimeContainer] = {}
        self.logs: dict[str, str] = {}
        self._client = client
        self._killed: set[str] = set()  # containers to which we have sent SIGKILL
        self._stop_signals: dict[str, str] = {}
        self._final_inspections: dict[str, trio.Lock] = {}

    async def report(self, container_id: str) -> dict[str, Any]:
        """Return Podman's inspect output for a container.

        If the process exits during the call, Podman fails ("read /proc/N/cgroup: no such process") and the call is
        retried. If the container is being removed, or its removal was interrupted, Podman returns 500 instead of 404.
        """
        for _ in range(_INSPECT_TRIES - 1):
            try:
                return await self._report_once(container_id)
            except RuntimeFailed as error:
                if any(words in error.message for words in _NOT_FOUND_MESSAGES) or _EMPTY_LINK.search(error.message):
                    raise ContainerNotFound(error.message) from error
                if "no such process" not in error.message:
                    raise
                await trio.sleep(_SETTLE_POLL_SECONDS)
        return await self._report_once(container_id)

    async def _report_once(self, container_id: str) -> dict[str, Any]:
        for_removal = container_id in self.watcher.to_be_removed
        response = await self._client.call("GET", f"/containers/{container_id}/json", for_removal=for_removal)
        report: dict[str, Any] = response.json()
        if container_id in self.pods:
            self.logs[container_id] = str(report["HostConfig"]["LogConfig"].get("Path") or "")
        return report

    async def inspect(self, container_id: str) -> RuntimeContainer:
        """Return the container's state. If its process is gone, wait until Podman knows the exit code."""
        if container_id not in self.watcher.to_be_removed:
            return await self.settle(await self.report(container_id))
        # Both the exit event and the stop step ask for the final state, which only needs to be read once.
        async with self._final_inspections.setdefault(container_id, trio.Lock()):
            state = self.states.get(container_id)
            if state is not None and state.phase is ContainerPhase.EXITED:
                return state
            return await self.settle(await self.report(container_id))

    async def settle(self, report: dict[str, Any]) -> RuntimeContainer:
        """Return the state in the report, inspecting again until it is final.

        Giving up early on a slow host would report a successful container as failed with an unknown exit code.
        """
        container_id = report["Id"]
        state, is_outdated = self._interpret(report)
        with trio.move_on_after(limits.PODMAN_CALL_SECONDS):
            for pause_seconds in poll_pauses():
                if not is_outdated:
                    break
                # The monitor records the exit code before it exits, so only a report from after that is conclusive.
                is_monitored = self.watcher.monitor_alive(container_id) or is_conmon(_monitor_pid(report))
                await trio.sleep(pause_seconds)
                report = await self.report(container_id)
                state, is_outdated = self._interpret(report)
                if not is_monitored:
                    break
        if container_id in self.pods:
            self.states[container_id] = state
        return state

    def _interpret(self, report: dict[str, Any]) -> tuple[RuntimeContainer, bool]:
        """Return the state, and whether the report says that the container is running although its process is gone."""
        container_id, reported = report["Id"], report["State"]
        running = reported["Status"] in ("running", "paused", "stopping")
        alive = running and self.watcher.add(container_id, int(reported.get("Pid") or 0), _monitor_pid(report))
        if alive:
            self._stop_signals[container_id] = translate.stop_signal(report)
        monitor_alive = self.watcher.monitor_alive(container_id)
        state = translate.container_state(
            report,
            alive=alive,
            monitor_alive=monitor_alive,
            oom_kills=self.watcher.oom_kills(container_id),
            killed=container_id in self._killed,
        )
        return state, running and not alive

    def unchanged(self, item: dict[str, Any]) -> RuntimeContainer | None:
        """Return the cached state for an entry in Podman's list, or None if it may be stale."""
        state = self.states.get(item["Id"])
        if state is None or state.phase is ContainerPhase.CREATED:
            return None
        running = state.phase is ContainerPhase.RUNNING
        return state if running == self.watcher.process_alive(item["Id"]) == (item["State"] == "running") else None

    async def stop(self, container_id: str, grace_seconds: float) -> None:
        """Signal and wait here instead of using Podman's stop call, so that a long grace period occupies no thread."""
        if not self.watcher.process_alive(container_id):
            with contextlib.suppress(ContainerNotFound):
                await self.inspect(container_id)  # it may be running without being watched yet
        if grace_seconds > 0 and self.watcher.process_alive(container_id):
            await self._signal(container_id, self._stop_signals[container_id])
            with trio.move_on_after(grace_seconds):
                await self.watcher.wait_for_exit(container_id)
        if self.watcher.process_alive(container_id):
            await self._signal(container_id, "SIGKILL")
            with trio.move_on_after(_SIGKILL_WAIT_SECONDS):
                await self.watcher.wait_for_exit(container_id)
            if self.watcher.process_alive(container_id):
                raise RuntimeFailed(
                    f"container {container_id[:12]} is still running {_SIGKILL_WAIT_SECONDS} s after SIGKILL"
                )

    async def kill_for_removal(self, container_ids: Iterable[str]) -> None:
        """Kill the watched containers. Podman would run crun for each one, and poll for its exit every 100 ms."""
        for container_id in container_ids:
            if self.watcher.monitor_alive(container_id) and self.watcher.process_alive(container_id):
                self.watcher.to_be_removed.add(container_id)
                with contextlib.suppress(RuntimeFailed):  # the forced removal tries again
                    await self.stop(container_id, 0)

    async def _signal(self, container_id: str, signal: str) -> None:
        """Send a signal, directly if possible, ignoring a process that has just exited.

        If the monitor was lost, Podman reports an error even though the signal is delivered.
        """
        if signal == "SIGKILL":
            self._killed.add(container_id)
        if (number := translate.signal_number(signal)) and self.watcher.send_signal(container_id, number):
            return
        try:
            await self._client.call("POST", f"/containers/{container_id}/kill", {"signal": signal})
        except (ContainerNotFound, RuntimeFailed):
            if self.watcher.process_alive(container_id) and signal == "SIGKILL":
                raise

    async def wait_exited(self, container_id: str) -> None:
        """Wait until the container has exited and Podman has registered it."""
        await self.watcher.wait_for_exit(container_id)
        while True:
            # A log follower cancels this wait many times a second, which is faster than a busy Podman responds.
            with trio.CancelScope(shield=True), trio.move_on_after(_EXIT_INSPECTION_SECONDS):
                try:
                    state = await self.inspect(container_id)
                except ContainerNotFound:
                    return
                if state.phase is ContainerPhase.EXITED:
                    return
            await self.watcher.wait_for_exit(container_id)
            await trio.sleep(_SETTLE_POLL_SECONDS)

    def forget(self, container_id: str) -> None:
        self.watcher.forget(container_id)
        self.pods.pop(container_id, None)
        self.states.pop(container_id, None)
        self.logs.pop(container_id, None)
        self._killed.discard(container_id)
        self._stop_signals.pop(container_id, None)
        self._final_inspections.pop(container_id, None)


def _monitor_pid(report: dict[str, Any]) -> int:
    return int(report["State"].get("ConmonPid") or 0)
