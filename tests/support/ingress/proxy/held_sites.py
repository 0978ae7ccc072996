"""Sites behind a real HAProxy, whose requests a test holds with the worker's code."""

from __future__ import annotations

import contextlib
import itertools
import re
import select
import socket
import time
from typing import NamedTuple

from orchestr8.master.ingress.routes.model import Routes, Rule, RuleBackend, TrustedProxies
from orchestr8.worker.agent.host.proxy_files import read_reports, write_holds
from tests.cluster.api import until
from tests.support.haproxy import running_proxy
from tests.support.ingress.proxy.routes import HTTP, HTTPS, certificate, listener

# Each site's cluster IP and namespace
SITES = {"shop": ("127.97.0.1", "a"), "blog": ("127.97.0.2", "a"), "wiki": ("127.97.0.3", "b")}
SITES["mail"] = ("127.97.0.4", "c")
OWN_ADDRESS = "127.97.1.1"


class Entrance(NamedTuple):
    """How clients reach the proxy. A port that is shared with TLS passthrough relays HTTPS to an inner frontend."""

    is_tls: bool = False
    is_shared: bool = False
    is_behind_balancer: bool = False


ENTRANCES = {
    "plain": Entrance(),
    "tls": Entrance(is_tls=True),
    "shared-port": Entrance(is_tls=True, is_shared=True),
    "balancer": Entrance(is_behind_balancer=True),
    "balancer-and-shared-port": Entrance(is_tls=True, is_shared=True, is_behind_balancer=True),
}


class Sites:
    """A proxy in front of listening sockets, from which a test accepts the requests itself."""

    def __init__(self, proxy, sockets) -> None:
        self.proxy, self._sockets, self._numbers = proxy, sockets, itertools.count()
        self.directory = proxy._run
        self.servers = {name: self.keep(socket.create_server((ip, 0))) for name, (ip, _) in SITES.items()}
        self.reload()

    def keep(self, peer):
        self._sockets.append(peer)
        peer.settimeout(60)
        return peer

    def reload(self, **rules):
        for name, server in self.servers.items():
            address = server.getsockname()
            rules.setdefault(name, Rule(backends=(RuleBackend(addresses=(address,), cluster_address=address),)))
        rules[f"reload{next(self._numbers)}"] = Rule()
        self.proxy.serve(Routes(listeners=tuple(listener(rule, host=name) for name, rule in rules.items())))

    def enter_through(self, entrance):
        """Serve only the shop, through this entrance."""
        address = self.servers["shop"].getsockname()
        rule = Rule(backends=(RuleBackend(addresses=(address,), cluster_address=address),))
        secure = {"port": HTTPS, "protocol": "HTTPS", "certificates": (certificate("shop"),)} if entrance.is_tls else {}
        listeners = [listener(rule, host="shop", **secure)]
        if entrance.is_shared:
            listeners.append(listener(rule, host="passed", port=HTTPS, protocol="TLS"))
        networks = ("127.0.0.0/8",) if entrance.is_behind_balancer else ()
        trusted = TrustedProxies(networks=networks, proxy_protocol=entrance.is_behind_balancer)
        self.proxy.serve(Routes(listeners=tuple(listeners), trusted=trusted))

    def hold(self, *names, seconds=600):
        expiry = int(time.time()) + seconds
        lines = (f"{ip} {namespace} {expiry} {ip}\n" for ip, namespace in map(SITES.get, names))
        assert write_holds(self.directory, "".join(lines))
        wanted = {SITES[name][0] for name in names}
        until(
            "the newest process has read the holds",
            lambda: {ip for each in read_reports(self.directory) if each.is_current for ip in each.in_flight},
            holds=lambda held: held == wanted,
        )

    def in_flight(self):
        counts = {}
        for report in read_reports(self.directory):
            if report.written_at > time.time() - 2:
                counts |= {ip: counts.get(ip, 0) + count for ip, count in report.in_flight.items()}
        return counts

    def post(self, name, path="/"):
        peer = self.keep(self.proxy.connect(HTTP))
        peer.sendall(f"POST {path} HTTP/1.1\r\nHost: {name}\r\nContent-Length: 2\r\n\r\nhi".encode())
        return peer

    def accept(self, name):
        """Return the next connection to a site's server, and the path of its request."""
        peer, request = self.keep(self.servers[name].accept()[0]), b""
        while not request.endswith(b"\r\n\r\nhi"):
            data = peer.recv(65536)
            assert data, request
            request += data
        return peer, request.split()[1].decode()

    def respond(self, name):
        peer, path = self.accept(name)
        peer.sendall(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
        return path

    def settle(self, polls=3):
        """Return once the proxy has polled several times, and has thus handled everything that was sent before."""
        for _ in range(polls):
            before = time.time()
            until(
                "the proxy has reported again",
                lambda: read_reports(self.directory),
                holds=lambda reports, before=before: any(each.written_at > before for each in reports),
            )

    def queue_length(self, name):
        """Return the number of a site's requests that were held and have not ended yet."""
        found = re.search(rf"key={SITES[name][0]}/ .*conn_cur=(\d+)", self.proxy.query("show table held"))
        return int(found[1]) if found else 0

    def wait_for_queue(self, name, length):
        until(f"{length} requests are held", lambda: self.queue_length(name), holds=lambda it: it == length, step=0.005)

    def assert_rest_is_dropped(self, name):
        until(
            "the held requests have ended, or one has reached the server",
            lambda: self.queue_length(name),
            holds=lambda length: length == 0 or not self.is_untouched(name),
        )
        assert self.is_untouched(name)

    def count_wakeups(self):
        lines = self.proxy.query("show activity").splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("ctxsw:"))

    def is_untouched(self, name):
        return not readable([self.servers[name]])


def readable(peers):
    return select.select(peers, [], [], 0)[0]


def status(peer):
    return int(peer.recv(65536).split()[1])


@contextlib.contextmanager
def running_sites(directory, **environment):
    sockets = []
    with running_proxy(directory, **environment) as proxy:
        try:
            yield Sites(proxy, sockets)
        finally:
            for each in sockets:
                each.close()
        assert "runtime error" not in proxy.log and "cannot update" not in proxy.log
