"""A model of HAProxy on each node, which acts only on the files that its worker gives it.

It follows hold.lua, hold_map.lua, counting.lua and request_log.lua, and the retries of the rendered configuration.
"""

from __future__ import annotations

import contextlib
import math
import re
import ssl
import uuid
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio
import trio.testing

from orchestr8.api.cluster.ingress_settings import HAPROXY_IMAGE
from orchestr8.api.network import site_traffic
from orchestr8.api.network.request_holds import DORMANT
from orchestr8.api.network.request_log import CHECK_HEADER, WAKES
from orchestr8.applications.site_check import UNREACHABLE
from orchestr8.master.ingress.proxy import secret
from orchestr8.master.ingress.routes.model import Listener, Routes, RuleBackend
from orchestr8.worker.agent.host.proxy_files import ProxyReport
from orchestr8.worker.network.base import PodPortRefused, ProxyPort
from tests.fakes.network import FakeNetwork
from tests.simulation.cluster.world import World
from tests.simulation.combinations.programs import OK, Program, Programs

NO_PROXY, NO_ROUTE, NO_POD, HELD_TOO_LONG = "no proxy", "404, no route", "503, no pod", "503, held for 60 s"
_HOLD_SECONDS, _POLL_SECONDS, _RETRIES = 60, 0.25, 3
_RULES_SECONDS_MAX = 0.3  # for nft to load the Service rules


class Proxies:
    """Create it before the world starts."""

    def __init__(self, world: World, programs: Programs, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self._world, self._programs, self._home = world, programs, home
        self._routes: dict[bytes, Routes] = {}  # by the version of the configuration that was rendered from them
        self.logged: dict[str, tuple[str, str]] = {}  # the host and status of each request, by its ID
        self.failed_at: dict[str, float] = {}  # when `count_requests` has last added an error, by host
        self._holds: dict[str, str] = {}  # the file, by the proxy's pod
        self._on_use: dict[str, Callable[[Iterable[str]], Awaitable[None]]] = {}  # by the proxy's pod
        self._in_flight = Counter[tuple[str, str]]()  # by the proxy's pod and the cluster IP
        world.web = AsyncMock(side_effect=AssertionError("only the cluster's own CA may issue certificates"))
        programs.other["haproxy"] = self._run_proxy
        for worker in world.workers.values():
            worker.runtime.images.add(HAPROXY_IMAGE)
            worker.host.write_proxy_holds, worker.host.read_proxy_reports = self._write_holds, self._read_reports
            worker.host.follow_proxy_uses = self._follow_uses
        render, load_rules = secret.fitted, FakeNetwork.sync_services

        def render_and_remember(routes: Routes) -> secret.FittedConfiguration:
            rendered = render(routes)
            self._routes[rendered.data[secret.VERSION_KEY]] = routes
            return rendered

        async def load_rules_slowly(kernel: FakeNetwork, ports: tuple[ProxyPort, ...]) -> None:
            await trio.sleep(world.random.uniform(0.01, _RULES_SECONDS_MAX))
            await load_rules(kernel, ports)

        monkeypatch.setattr(secret, "fitted", render_and_remember)
        monkeypatch.setattr(FakeNetwork, "sync_services", load_rules_slowly)
        monkeypatch.setattr(FakeNetwork, "dial", lambda kernel, netns, *_: self._dial(kernel, netns))
        # `deploy` would open real connections to the addresses of the simulated nodes.
        monkeypatch.setattr("orchestr8.cli.objects.site._connect", lambda *_: UNREACHABLE)

    def running(self) -> list[Program]:
        return [each for each in self._programs.listeners() if each.spec.name == "haproxy"]

    def held_addresses(self, proxy: Program) -> list[str]:
        now = self._world.clock.now().timestamp()
        lines = map(str.split, self._holds.get(proxy.sandbox.pod_uid, "").splitlines())
        return [address for address, _, expiry, *_ in lines if expiry.isdigit() and int(expiry) > now]

    def _sleep_mark(self, proxy: Program, address: str) -> str:
        lines = map(str.split, self._holds.get(proxy.sandbox.pod_uid, "").splitlines())
        return next((state for own, _, state, *_ in lines if own == address and not state.isdigit()), "")

    async def request(self, proxy: Program, host: str, write: str = "", token: str = "") -> str:
        """Send a request through a proxy, and return its outcome. NO_PROXY means that it reached no pod."""
        if (listener := self._find_listener(proxy, host)) is None:
            return NO_ROUTE
        rule = next(rule for each in listener.virtual_hosts for rule in each.rules)
        if rule.redirect is not None:
            return f"{rule.redirect.status}, redirected"
        backend, own_token = rule.backends[0], self._served_routes(proxy).check_token
        is_routine, token = bool(token) and token == own_token, token.removesuffix(WAKES)
        async with trio.open_nursery() as nursery:
            if not is_routine and backend.cluster_address is not None:
                nursery.start_soon(self._report_use, proxy, backend.cluster_address[0])
            outcome = await self._forward(proxy, backend, write)
            nursery.cancel_scope.cancel()
        if not token or token != own_token:
            self._count(proxy, host, backend, outcome)
        self._log(proxy, host, backend, outcome, token)
        return outcome

    async def _report_use(self, proxy: Program, address: str) -> None:
        while not proxy.is_killed:
            if self._sleep_mark(proxy, address) and (on_use := self._on_use.get(proxy.sandbox.pod_uid)):
                await on_use([address])
            await trio.sleep(1)

    async def _follow_uses(self, pod_uid: str, on_use: Callable[[Iterable[str]], Awaitable[None]]) -> None:
        sender, receiver = trio.open_memory_channel(math.inf)
        self._on_use[pod_uid] = sender.send
        try:
            async for addresses in receiver:
                await on_use(addresses)
        finally:
            if self._on_use.get(pod_uid) == sender.send:
                del self._on_use[pod_uid]

    async def _forward(self, proxy: Program, backend: RuleBackend, write: str) -> str:
        if backend.cluster_address is None:
            return NO_POD
        address, deadline = backend.cluster_address[0], trio.current_time() + _HOLD_SECONDS
        while (
            address in self.held_addresses(proxy) or self._sleep_mark(proxy, address) == DORMANT
        ) and not proxy.is_killed:
            if trio.current_time() >= deadline:
                return HELD_TOO_LONG
            await trio.sleep(_POLL_SECONDS)
        self._in_flight[key := (proxy.sandbox.pod_uid, address)] += 1
        try:
            for attempt in range(1 + _RETRIES):
                await trio.sleep(1 if attempt else 0)
                if proxy.is_killed:
                    return NO_PROXY
                if (app := self._programs.connect(proxy.worker, address)) is not None:
                    return await self._programs.handle(app, write)
            return NO_POD
        finally:
            self._in_flight[key] -= 1

    def _served_routes(self, proxy: Program) -> Routes:
        files = proxy.worker.host.files.get((proxy.sandbox.pod_uid, "config"), {})
        return self._routes[files[secret.VERSION_KEY].data] if files else Routes()

    def _find_listener(self, proxy: Program, host: str) -> Listener | None:
        listeners = self._served_routes(proxy).listeners
        return next((each for each in listeners if (each.protocol, each.host.name) == ("HTTPS", host)), None)

    def _count(self, proxy: Program, host: str, backend: RuleBackend, outcome: str) -> None:
        namespace, _, service = backend.service.partition("/")
        counts = [1, int(outcome != OK), 1, *[0] * (site_traffic.COLUMNS - 3)]
        line = f"{self._world.clock.now().timestamp():.0f} {namespace}/{host}/{service} {' '.join(map(str, counts))}\n"
        if namespace_uid := dict(self._served_routes(proxy).namespace_uids).get(namespace):
            line = f"# {namespace_uid}\n{line}"
        files, uid = proxy.worker.host.volumes.appended, proxy.sandbox.pod_uid
        files[uid] = files.get(uid, b"") + line.encode()

    def _log(self, proxy: Program, host: str, backend: RuleBackend, outcome: str, token: str) -> None:
        routes, (namespace, _, service) = self._served_routes(proxy), backend.service.partition("/")
        is_check = bool(token and routes.check_token)
        if (is_check and token == routes.check_token) or not (uid := dict(routes.namespace_uids).get(namespace)):
            return
        id_, status = str(uuid.UUID(int=len(self.logged))), "200" if outcome == OK else "500"
        self.logged[id_] = host, status
        started = int(1000 * self._world.clock.now().timestamp())
        line = f"{uid} {namespace}/{host}/{service} {started} 1 {status} 1 {id_} GET /{'check' if is_check else ''}\n"
        files, pod = proxy.worker.host.volumes.logged, proxy.sandbox.pod_uid
        files[pod] = files.get(pod, b"") + line.encode()

    async def _run_proxy(self, proxy: Program) -> int:
        with self._programs.listening(proxy):
            await proxy.terminated.wait()
        return 0

    async def _write_holds(self, pod_uid: str, text: str) -> bool:
        await trio.lowlevel.checkpoint()
        self._holds[pod_uid] = text
        return True

    async def _read_reports(self, pod_uid: str) -> list[ProxyReport]:
        await trio.lowlevel.checkpoint()
        lines = map(str.split, self._holds.get(pod_uid, "").splitlines())
        counts = {address: self._in_flight[pod_uid, address] for address, _, _, *servers in lines if servers}
        is_running = any(each.sandbox.pod_uid == pod_uid for each in self.running())
        report = ProxyReport(is_current=True, written_at=self._world.clock.now().timestamp(), in_flight=counts)
        return [report] if counts and is_running else []

    # -- HTTPS, for the leader's own requests --

    async def _dial(self, kernel: FakeNetwork, netns: str) -> trio.abc.Stream:
        await trio.lowlevel.checkpoint()
        local = (each for each in self._programs.listeners() if each.worker.kernel is kernel)
        if (program := next((each for each in local if each.sandbox.netns == netns), None)) is None:
            raise PodPortRefused("connect to the port inside the pod: connection refused")
        client, server = trio.testing.memory_stream_pair()
        self._world.nursery.start_soon(
            self._programs.serve_page if program.version else self._serve_https, program, server
        )
        return client

    async def _serve_https(self, proxy: Program, connection: trio.abc.Stream) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.sni_callback, context.num_tickets = partial(self._choose_certificate, proxy), 0
        async with connection:
            with contextlib.suppress(trio.BrokenResourceError):
                stream = trio.SSLStream(connection, context, server_side=True, https_compatible=True)
                if host := re.search(rb"Host: ([^:\r]+)", head := await stream.receive_some()):
                    token = re.search(rf"{CHECK_HEADER}: (\S+)", head.decode())
                    outcome = await self.request(proxy, host[1].decode(), token=token[1] if token else "missing")
                    if outcome != NO_PROXY:
                        status = "200" if outcome == OK else outcome[:3]
                        await stream.send_all(f"HTTP/1.1 {status} \r\nContent-Length: 0\r\n\r\n".encode())

    def _choose_certificate(self, proxy: Program, connection: ssl.SSLObject, host: str, _: object) -> int | None:
        listener = self._find_listener(proxy, host)
        if listener is None or not listener.certificates:
            return ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME
        (path := self._home / "site.pem").write_text(listener.certificates[0].chain + listener.certificates[0].key)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(path)
        connection.context = context
        return None


async def count_requests(owner, outcome, seconds):
    """Add to a proxy's counts. A model that fails every request would not pass its release."""
    proxy, host = owner.proxies.running()[0], "shop.default.test"
    backend = owner.proxies._find_listener(proxy, host).virtual_hosts[0].rules[0].backends[0]
    for _ in range(seconds):
        for _ in range(20):
            owner.proxies._count(proxy, host, backend, outcome)
        if outcome != OK:
            owner.proxies.failed_at[host] = trio.current_time()
        await trio.sleep(1)
