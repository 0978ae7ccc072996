"""Benchmark of the ingress proxy against manually configured HAProxy, each serving 100 hosts.

The proxies are measured in alternating rounds. wrk keeps 32 connections open to one of the hosts, and the backend is
another HAProxy that returns a fixed response. Everything runs on 127.0.0.0/8 and shares the machine's cores, so the
ratios are more meaningful than the absolute numbers.

The manual HAProxy runs in two configurations. The first has the same features as ours: it accepts 32 KiB of headers,
and buffers each request to retry it if a pod closes the connection. This is the one to match. The bare configuration
fails such requests and avoids the copy, which shows the cost of these features. Our proxy also runs without the lines
that count each site's requests, which shows the cost of counting, and without those of the request log.
"""

from __future__ import annotations

import re
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from orchestr8.master.ingress.classic import routing
from orchestr8.master.ingress.proxy import haproxy
from orchestr8.master.ingress.routes.backends import routes_of
from tests.bench import machine
from tests.bench.figures import Figure, Series
from tests.cluster.api import until
from tests.support.haproxy import running_proxy
from tests.support.ingress.classic.objects import ingress, service, settings, view_of
from tests.support.ports import free_port

HOSTS = 100
_CONNECTIONS = 32
_BACKEND = "127.96.0.1"
_BY_HAND, _BARE = "HAProxy by hand", "bare HAProxy"
_UNCOUNTED = "ours without counting"
_COUNTING_LINE = re.compile(r"(?m)^  (.*txn\.(weight|bucket).*)\n")
_UNLOGGED = "ours without the request log"
_LOGGING_LINE = re.compile(
    r"(?m)^  (no option dontlog-normal|log ring@.*|.*(unique-id|x-orchestr8-check|txn\.(every|kind)).*)\n"
)
_DUTIES = "  retry-on conn-failure empty-response\n  option redispatch 1\n"
_DEFAULTS = "defaults\n  mode http\n  timeout connect 5s\n  timeout client 1m\n  timeout server 1m\n"
_HAPROXY = ("/usr/sbin/haproxy", "-f")
_MILLISECONDS = {"us": 0.001, "ms": 1.0, "s": 1000.0}


class _Running(NamedTuple):
    address: tuple[str, int]
    pid: int


def measure(repetitions: int, seconds: int) -> list[Figure]:
    with tempfile.TemporaryDirectory() as directory, _proxies(Path(directory)) as proxies:
        runs: dict[str, list[dict[str, float]]] = {name: [] for name in proxies}
        for number in range(repetitions):
            for name in list(proxies)[:: -1 if number % 2 else 1]:
                runs[name].append(_load(proxies[name], seconds))

    def figure(name: str, unit: str, key: str) -> Figure:
        ours, peer, *others = (Series(each, [run[key] for run in made]) for each, made in runs.items())
        return Figure(name, unit, ours.values, peer=peer, beside=others)

    def ratio(other: str, target: float | None) -> Figure:
        ratios = [ours["rate"] / theirs["rate"] for ours, theirs in zip(runs["ours"], runs[other], strict=True)]
        return Figure(f"requests through the proxy to those through {other}", "ratio", ratios, target, at_least=True)

    return [
        ratio(_BY_HAND, 0.95),
        ratio(_BARE, None),
        ratio(_UNCOUNTED, None),
        ratio(_UNLOGGED, 0.90),
        figure("requests through the proxy", "/s", "rate"),
        figure("latency through the proxy, p99", "ms", "p99"),
        figure("processor time of the proxy for a request", "µs", "cpu"),
        figure(f"memory of the proxy, {HOSTS} hosts, PSS", "MB", "memory"),
    ]


@contextmanager
def _proxies(directory: Path) -> Iterator[dict[str, _Running]]:
    backend, port = free_port(), free_port()
    sites = [ingress(f"s{n}", (f"s{n}.lab", "Prefix", "/", f"s{n}:{backend}")) for n in range(HOSTS)]
    services = [service(f"s{n}", _BACKEND, ("http", backend)) for n in range(HOSTS)]
    view = view_of(settings(httpPort=port), *sites, *services)
    routes = routes_of(view, routing.ingress_routes(view).listeners)
    # Without the UID of their namespace, requests would be neither written nor sampled.
    routes = replace(routes, namespace_uids=((sites[0]["metadata"]["namespace"], "uid"),), check_token="0" * 32)
    with ExitStack() as stack:

        def by_hand(name: str, address: str, head: str) -> _Running:
            return start(name, (address, port), head + _by_hand(directory, address, port, backend), *_HAPROXY)

        def start(name: str, address: tuple[str, int], text: str, *command: str) -> _Running:
            (directory / name).write_text(text)
            log = stack.enter_context((directory / f"{name}.log").open("w"))
            # Start a new session, as our proxy does, because the kernel may share CPU time between sessions.
            process = subprocess.Popen(
                [*command, directory / name],
                env={"HOME": str(directory)},
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            until(f"{name} listens", lambda: _listens(address), holds=bool)
            return _Running(address, process.pid)

        def without(name: str, lines: re.Pattern[str]) -> _Running:
            proxy = stack.enter_context(running_proxy(directory / name, LOOK_SECONDS="0.1", QUIET_SECONDS="1"))
            files = haproxy.configuration(routes)
            verdict = proxy.offer(files | {haproxy.MAIN_FILE: lines.sub("", files[haproxy.MAIN_FILE])})
            assert verdict.startswith("proxy: serves"), verdict
            return _Running((proxy.address, port), proxy.pid)

        answering = f"frontend all\n  bind {_BACKEND}:{backend}\n  http-request return status 200\n"
        start("backend", (_BACKEND, backend), f"global\n  nbthread 1\n{_DEFAULTS}{answering}", *_HAPROXY)
        ours = stack.enter_context(running_proxy(directory / "ours", LOOK_SECONDS="0.1", QUIET_SECONDS="1"))
        ours.serve(routes)
        (directory / "hosts.map").write_text("".join(f"s{n}.lab s{n}\n" for n in range(HOSTS)))
        yield {
            "ours": _Running((ours.address, port), ours.pid),
            _BY_HAND: by_hand("hand", "127.0.0.1", f"global\n  tune.bufsize 32768\n{_DEFAULTS}{_DUTIES}"),
            _BARE: by_hand("bare", "127.0.0.3", _DEFAULTS),
            _UNCOUNTED: without("uncounted", _COUNTING_LINE),
            _UNLOGGED: without("unlogged", _LOGGING_LINE),
        }


def _by_hand(directory: Path, address: str, port: int, backend: int) -> str:
    """Return a typical manual configuration for the same hosts: a host map and the same added headers."""
    frontend = f"""frontend all
  bind {address}:{port}
  option forwardfor
  http-request set-header x-real-ip %[src]
  http-request set-header x-forwarded-proto http
  http-request set-header x-forwarded-host %[req.hdr(host)]
  http-request set-header x-request-id %[uuid]
  use_backend %[req.hdr(host),field(1,:),lower,map_str({directory}/hosts.map)]
"""
    return frontend + "".join(f"backend s{n}\n  server s {_BACKEND}:{backend}\n" for n in range(HOSTS))


def _listens(address: tuple[str, int]) -> bool:
    with socket.socket() as tried:
        return tried.connect_ex(address) == 0


def _load(proxy: _Running, seconds: int) -> dict[str, float]:
    command = ["wrk", "-t1", f"-c{_CONNECTIONS}", f"-d{seconds}s", "--latency", "-H", f"Host: s{HOSTS // 2}.lab"]
    before = machine.own_cpu_seconds(proxy.pid)
    url = "http://{}:{}/some/path".format(*proxy.address)
    printed = subprocess.run([*command, url], capture_output=True, text=True, check=True).stdout
    used = machine.own_cpu_seconds(proxy.pid) - before
    found = re.search(r"99%\s+([\d.]+)(\w+).*?(\d+) requests in.*Requests/sec:\s+([\d.]+)", printed, re.DOTALL)
    assert found and "Non-2xx" not in printed and "Socket errors" not in printed, printed
    return {
        "rate": float(found[4]),
        "p99": float(found[1]) * _MILLISECONDS[found[2]],
        "cpu": used / int(found[3]) * 1e6,
        "memory": machine.memory_mb(proxy.pid)["pss"],
    }
