"""Request a site through a proxy.

A master may be unable to reach a node's ports, so each request is tunnelled through the node's own connection.
"""

from __future__ import annotations

import re
import ssl
from urllib.parse import urlsplit

import trio

from orchestr8.api.cluster.ingress_settings import HTTPS_PORT
from orchestr8.api.pods.pod import Pod
from orchestr8.applications import site_check
from orchestr8.applications.site_check import ProxyResult
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.pod_connections import PodStream
from orchestr8.master.controllers.warm_ups import warm_up
from orchestr8.master.ingress.classic import controller
from orchestr8.master.ingress.host_route import host_report
from orchestr8.master.ingress.proxy.pods import node_proxies, proxies
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.state.object_state import is_active
from orchestr8.rpc.methods.workers import POD_PORT_FORWARD, ForwardParams
from orchestr8.util.addresses import parse_address, parse_network

_STATUS_LINE = re.compile(rb"HTTP/1\.[01] (\d{3})")
_STATUS_BYTES = len("HTTP/1.1 200")
_PROXIES_TRIED = 3


async def probe_site(deps: FeatureDeps, namespace: str, host: str) -> ProxyResult | None:
    """Return the result from the first proxy that reaches the site, or None if no Ingress serves it over HTTPS."""
    await warm_up(controller.warm_caches, deps.store.view(), deps.clock)
    view = deps.store.view()
    report = host_report(view, namespace, host, deps.clock.now())
    if not report.issuer:
        return None
    pods = proxies(view, node_proxies(cluster_settings(view).spec.ingress))
    for proxy in [each for each in pods if each.is_ready and is_active(each)][:_PROXIES_TRIED]:
        result = await request_site(deps, proxy, report.url, report.certificate)
        if isinstance(result, int) or result == site_check.NO_RESPONSE:
            return result
    return site_check.UNREACHABLE


async def request_site(deps: FeatureDeps, proxy: Pod, address: str, certificate: str) -> ProxyResult:
    url = urlsplit(address)
    params = ForwardParams(proxy.metadata.uid, url.port or HTTPS_PORT, proxy.status.pod_ip)
    # The leader may not trust the issuer, so the certificate is compared with the expected one instead.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    problem, response = site_check.UNREACHABLE, b""
    try:
        with trio.fail_after(site_check.RESPONSE_SECONDS):
            async with POD_PORT_FORWARD.open_on(deps.sessions, proxy.spec.node_name or "", params) as tunnel:
                problem = site_check.OLD_CERTIFICATE
                if _expects_proxy_header(deps, proxy.status.pod_ip or "127.0.0.1"):
                    await tunnel.send(b"PROXY UNKNOWN\r\n")
                stream = trio.SSLStream(PodStream(tunnel), context, server_hostname=url.hostname)
                await stream.do_handshake()
                if stream.getpeercert(binary_form=True) != ssl.PEM_cert_to_DER_cert(certificate):
                    return problem
                problem = site_check.NO_RESPONSE
                await stream.send_all(f"GET / HTTP/1.1\r\nHost: {url.netloc}\r\nUser-Agent: orchestr8\r\n\r\n".encode())
                while len(response) < _STATUS_BYTES and (data := await stream.receive_some()):
                    response += data
    except (Orchestr8Error, trio.BrokenResourceError, trio.TooSlowError) as error:
        if "CERTIFICATE_REQUIRED" in str(error.__cause__):
            return site_check.NEEDS_CLIENT_CERTIFICATE
        return site_check.REFUSES if "inside the pod" in str(error) else problem
    return int(match[1]) if (match := _STATUS_LINE.match(response)) else problem


def _expects_proxy_header(deps: FeatureDeps, node_address: str) -> bool:
    """The trusted network of a load balancer often includes the nodes."""
    settings = cluster_settings(deps.store.view()).spec.ingress
    networks = settings.trusted_proxies if settings.proxy_protocol else ()
    return any(parse_address(node_address) in parse_network(each, strict=False) for each in networks)
