"""Scan the tail of each ingress proxy's log for problems that `orchestr8 status` reports."""

from __future__ import annotations

import contextlib
import datetime as dt
from itertools import chain

import trio

from orchestr8.api.pods.pod import Pod
from orchestr8.errors import Orchestr8Error
from orchestr8.limits import KIB
from orchestr8.master.ingress import classic
from orchestr8.master.nodes.sessions import WorkerSessions
from orchestr8.master.status.problems.auth_services import AuthFailure, failing_auth_services, logged_failures
from orchestr8.master.status.problems.proxies import Verdict, denied_signals, last_verdict, refused_configuration
from orchestr8.problems import Problem
from orchestr8.rpc.methods.workers import POD_LOGS, LogParams
from orchestr8.store.view import View

_CACHE_SECONDS = 10.0
_READ_SECONDS = 1.0  # use the previous results rather than delay the status
_TAIL_LINES, _TAIL_BYTES = 200, 256 * KIB


class ProxyChecks:
    """Cache of each proxy's last log message about its configuration.

    The message is cached because failing requests can push it out of the log's tail. Logs are only read on demand.
    """

    def __init__(self, sessions: WorkerSessions) -> None:
        self._sessions = sessions
        self._verdicts: dict[str | None, Verdict] = {}  # keyed by pod uid
        self._auth_failures: dict[str | None, list[AuthFailure]] = {}
        self._next_read_at = -float("inf")

    async def problems(self, view: View, now: dt.datetime) -> list[Problem]:
        pods = view.list(Pod, classic.NAMESPACE)
        proxies = {each.metadata.uid: each for each in pods if _is_running_proxy(each)}
        self._verdicts = {uid: verdict for uid, verdict in self._verdicts.items() if uid in proxies}
        self._auth_failures = {uid: found for uid, found in self._auth_failures.items() if uid in proxies}
        if proxies and trio.current_time() >= self._next_read_at:
            self._next_read_at = trio.current_time() + _CACHE_SECONDS
            with trio.move_on_after(_READ_SECONDS):
                async with trio.open_nursery() as nursery:
                    for proxy in proxies.values():
                        nursery.start_soon(self._read, proxy)
        checks = (refused_configuration, denied_signals)
        found = (check(each, self._verdicts.get(uid)) for uid, each in proxies.items() for check in checks)
        return [*filter(None, found), *failing_auth_services(view, chain(*self._auth_failures.values()), now)]

    async def _read(self, proxy: Pod) -> None:
        uid, container, log = proxy.metadata.uid, proxy.spec.containers[0].name, bytearray()
        params = LogParams(uid=uid, container=container, tail_lines=_TAIL_LINES, limit_bytes=_TAIL_BYTES)
        with contextlib.suppress(Orchestr8Error):  # an unreachable node is reported separately
            async with POD_LOGS.open_on(self._sessions, proxy.spec.node_name or "", params) as stream:
                async for chunk in stream:
                    if len(log) > _TAIL_BYTES:
                        return
                    log += chunk
            self._auth_failures[uid] = logged_failures(bytes(log), proxy.spec.node_name or "")
            if (verdict := last_verdict(bytes(log))) is not None:
                self._verdicts[uid] = verdict


def _is_running_proxy(pod: Pod) -> bool:
    return classic.POD_LABEL in pod.metadata.labels and pod.status.phase == "Running"
