"""Read the end of each proxy's log for `orchestr8 status`, to report refused configurations and denied signals."""

from __future__ import annotations

import contextlib

import trio

from orchestr8.api.pods.pod import Pod
from orchestr8.errors import Orchestr8Error
from orchestr8.limits import KIB
from orchestr8.master.controllers import ingress
from orchestr8.master.nodes.sessions import WorkerSessions
from orchestr8.master.problems.proxies import Verdict, denied_signals, last_verdict, refused_configuration
from orchestr8.problems import Problem
from orchestr8.store.view import View

_REMEMBERED_SECONDS = 10.0
_READ_SECONDS = 1.0  # status answers with what it knew before rather than late
_TAIL_LINES, _TAIL_BYTES = 200, 256 * KIB


class ProxyChecks:
    """Remembers the last word of each proxy about its configuration, which failing requests may push out of the log's
    end. Nothing is read while nobody asks."""

    def __init__(self, sessions: WorkerSessions) -> None:
        self._sessions = sessions
        self._verdicts: dict[str | None, Verdict] = {}  # by the pod's uid
        self._look_at = -float("inf")

    async def problems(self, view: View) -> list[Problem]:
        pods = view.list(Pod, ingress.NAMESPACE)
        proxies = {each.metadata.uid: each for each in pods if _is_running_proxy(each)}
        self._verdicts = {uid: said for uid, said in self._verdicts.items() if uid in proxies}
        if proxies and trio.current_time() >= self._look_at:
            self._look_at = trio.current_time() + _REMEMBERED_SECONDS
            with trio.move_on_after(_READ_SECONDS):
                async with trio.open_nursery() as nursery:
                    for proxy in proxies.values():
                        nursery.start_soon(self._read, proxy)
        checks = (refused_configuration, denied_signals)
        found = (check(each, self._verdicts.get(uid)) for uid, each in proxies.items() for check in checks)
        return list(filter(None, found))

    async def _read(self, proxy: Pod) -> None:
        uid, container, log = proxy.metadata.uid, proxy.spec.containers[0].name, bytearray()
        params = {"uid": uid, "container": container, "tail_lines": _TAIL_LINES, "limit_bytes": _TAIL_BYTES}
        with contextlib.suppress(Orchestr8Error):  # its node is a problem of its own then
            async with self._sessions.open_stream(proxy.spec.node_name or "", "pod.logs", params) as stream:
                async for piece in stream:
                    if not isinstance(piece, bytes) or len(log) > _TAIL_BYTES:
                        return
                    log += piece
            said, before = last_verdict(bytes(log)), self._verdicts.get(uid)
            if said is not None and not (before is not None and before.final):
                self._verdicts[uid] = said


def _is_running_proxy(pod: Pod) -> bool:
    return ingress.POD_LABEL in pod.metadata.labels and pod.status.phase == "Running"
