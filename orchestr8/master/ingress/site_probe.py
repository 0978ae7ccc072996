"""Request a site through a proxy.

A master may be unable to reach a node's ports, so each request is tunnelled through the node's own connection.
"""

from __future__ import annotations

import datetime as dt
import re
import ssl
from collections.abc import Callable
from functools import lru_cache, partial
from urllib.parse import urlsplit

import trio

from orchestr8.api.cluster.ingress_settings import HTTP_PORT, HTTPS_PORT
from orchestr8.api.cluster.node import Node
from orchestr8.api.network.request_log import CHECK_HEADER, WAKES
from orchestr8.api.pods.pod import Pod
from orchestr8.applications import site_check, site_health
from orchestr8.applications.site_check import ProxyResult
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.pod_connections import PodStream
from orchestr8.master.controllers.warm_ups import warm_up
from orchestr8.master.ingress.classic import controller
from orchestr8.master.ingress.host_route import host_report
from orchestr8.master.ingress.probe_tls import ProbeTls
from orchestr8.master.ingress.proxy.pods import node_proxies, proxies
from orchestr8.master.ingress.routes.check_token import check_token
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.state.object_state import is_active
from orchestr8.pki.ca import certificate_from_pem
from orchestr8.pki.user_certificates import host_names
from orchestr8.rpc.methods.workers import POD_PORT_FORWARD, ForwardParams
from orchestr8.store.view import View
from orchestr8.util.addresses import parse_address, parse_network

_STATUS_LINE = re.compile(rb"HTTP/1\.[01] (\d{3})")
_STATUS_BYTES = len("HTTP/1.1 200")
_PROXIES_TRIED = 3
_CERTIFICATES_CACHED = 1024
_DEFAULT_PORTS = {"http": HTTP_PORT, "https": HTTPS_PORT}


async def probe_site(deps: FeatureDeps, namespace: str, host: str) -> ProxyResult | None:
    """Return the result from the first proxy that reaches the site, or None if no Ingress serves it over HTTPS."""
    await warm_up(controller.warm_caches, deps.store.view(), deps.clock)
    view = deps.store.view()
    report = host_report(view, namespace, host, deps.clock.now())
    if not report.issuer:
        return None
    for proxy in serving_proxies(view)[:_PROXIES_TRIED]:
        result = await request_site(deps, proxy, report.url, report.certificate)
        if isinstance(result, int) or result == site_check.NO_RESPONSE:
            return result
    return site_check.UNREACHABLE


async def request_site(
    deps: FeatureDeps, proxy: Pod, address: str, certificate: str, timeout_seconds: float = site_check.RESPONSE_SECONDS
) -> ProxyResult:
    """The leader may not trust the issuer, so the proxy's certificate is compared with the expected one instead."""
    expected = ssl.PEM_cert_to_DER_cert(certificate)

    def compare(presented: bytes) -> str:
        return "" if presented == expected else site_check.OLD_CERTIFICATE

    result = await _request(deps, proxy, address, compare, timeout_seconds)
    if result in (site_check.NO_HANDSHAKE, site_check.NO_CERTIFICATE):
        return site_check.OLD_CERTIFICATE
    return site_check.NO_RESPONSE if result == site_check.CLOSED else result


async def check_site(
    deps: FeatureDeps, proxy: Pod, host: str, *, has_tls: bool, is_routine: bool = False
) -> ProxyResult:
    """Request a site as a browser would, except that any issuer is accepted. A routine check wakes no application."""
    settings = cluster_settings(deps.store.view()).spec.ingress
    scheme, port = ("https", settings.https_port) if has_tls else ("http", settings.http_port)
    address = f"{scheme}://{host}" + ("" if port in (None, _DEFAULT_PORTS[scheme]) else f":{port}")
    verify = partial(_certificate_problem, host, deps.clock.now())
    return await _request(deps, proxy, address, verify, site_health.TIMEOUT_SECONDS, is_routine=is_routine)


def serving_proxies(view: View) -> list[Pod]:
    """Return the ready proxies. Those of cordoned nodes may be about to stop, so they count only without others."""
    return view.derived(frozenset({"ClusterSettings", "Node", "Pod"}), _serving_proxies)


def _serving_proxies(view: View) -> list[Pod]:
    pods = proxies(view, node_proxies(cluster_settings(view).spec.ingress))
    ready = [each for each in pods if each.is_ready and is_active(each)]
    cordoned = {each.metadata.name for each in view.list(Node) if each.spec.unschedulable}
    return [each for each in ready if each.spec.node_name not in cordoned] or ready


def _certificate_problem(host: str, now: dt.datetime, presented: bytes) -> str:
    names, not_before, not_after = _read_certificate(presented)
    if {host, f"*.{host.partition('.')[2]}"}.isdisjoint(names):
        return site_check.WRONG_CERTIFICATE
    return "" if not_before <= now <= not_after else site_check.EXPIRED_CERTIFICATE


@lru_cache(maxsize=_CERTIFICATES_CACHED)
def _read_certificate(der: bytes) -> tuple[tuple[str, ...], dt.datetime, dt.datetime]:
    pem = ssl.DER_cert_to_PEM_cert(der)
    certificate = certificate_from_pem(pem.encode())
    return host_names(pem), certificate.not_valid_before_utc, certificate.not_valid_after_utc


async def _request(
    deps: FeatureDeps,
    proxy: Pod,
    address: str,
    verify: Callable[[bytes], str],
    timeout_seconds: float,
    *,
    is_routine: bool = False,
) -> ProxyResult:
    """``verify`` returns the problem of the proxy's certificate, or ""."""
    url = urlsplit(address)
    params = ForwardParams(proxy.metadata.uid, url.port or _DEFAULT_PORTS[url.scheme], proxy.status.pod_ip)
    on_timeout, on_close, response = site_check.UNREACHABLE, site_check.UNREACHABLE, b""
    try:
        with trio.fail_after(timeout_seconds):
            async with POD_PORT_FORWARD.open_on(deps.sessions, proxy.spec.node_name or "", params) as tunnel:
                if _expects_proxy_header(deps, proxy.status.pod_ip or "127.0.0.1"):
                    await tunnel.send(b"PROXY UNKNOWN\r\n")
                plain = PodStream(tunnel)
                stream = ProbeTls(plain, url.hostname) if url.scheme == "https" else plain
                if isinstance(stream, ProbeTls):
                    on_timeout, on_close = site_check.NO_HANDSHAKE, site_check.NO_CERTIFICATE
                    if problem := verify(await stream.handshake()):
                        return problem
                on_timeout, on_close = site_check.NO_RESPONSE, site_check.CLOSED
                await stream.send_all(_request_head(deps.store.view(), url.netloc, is_routine))
                while len(response) < _STATUS_BYTES and (data := await stream.receive_some()):
                    response += data
    except trio.TooSlowError:
        return on_timeout
    except (Orchestr8Error, trio.BrokenResourceError, ssl.SSLError) as error:
        if "CERTIFICATE_REQUIRED" in str(error):
            return site_check.NEEDS_CLIENT_CERTIFICATE
        if "inside the pod" in str(error):
            return site_check.REFUSES
        is_lost = isinstance(error, Orchestr8Error) and "reset the connection" not in str(error)
        return site_check.UNREACHABLE if is_lost else on_close
    return int(match[1]) if (match := _STATUS_LINE.match(response)) else on_close


def _request_head(view: View, host: str, is_routine: bool) -> bytes:
    """The token tells the proxy that this is no visitor. The proxy removes it, so applications see the user agent."""
    token = view.derived(frozenset({"Secret"}), check_token)
    headers = f"Host: {host}\r\nUser-Agent: orchestr8\r\n{CHECK_HEADER}: {token}{'' if is_routine else WAKES}\r\n"
    return f"GET / HTTP/1.1\r\n{headers}\r\n".encode()


def _expects_proxy_header(deps: FeatureDeps, node_address: str) -> bool:
    """The trusted network of a load balancer often includes the nodes."""
    settings = cluster_settings(deps.store.view()).spec.ingress
    networks = settings.trusted_proxies if settings.proxy_protocol else ()
    return any(parse_address(node_address) in parse_network(each, strict=False) for each in networks)
