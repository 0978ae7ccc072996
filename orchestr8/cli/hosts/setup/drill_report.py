"""Waits for a drill's applications, requests their sites, and reports what came back."""

from __future__ import annotations

import contextlib
import datetime as dt
import http.client
import socket
import ssl
import time
from collections.abc import Collection, Iterator
from typing import NamedTuple
from urllib.parse import quote

from orchestr8.api.cluster.ingress_settings import HTTP_PORT, HTTPS_PORT
from orchestr8.applications import site_check
from orchestr8.applications.site_check import ProxyResult
from orchestr8.applications.site_health import has_answered
from orchestr8.cli.hosts.setup.restore_report import print_not_restored, unknown_host_data
from orchestr8.cli.hosts.setup.restored_cluster import describe_volumes, list_all, wait_for_recovery
from orchestr8.cli.output.failures import CHECK_FAILED, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.master.ingress.proxy.filters import OWN_ANSWERS
from orchestr8.outbound.drill import DrillHost
from orchestr8.util.terminal_text import sanitized

END_DRILL = "orchestr8 uninstall --all --force"
_WARM_UP_SECONDS, _RETRY_SECONDS = 60.0, 2.0


class _Site(NamedTuple):
    namespace: str
    scheme: str
    host: str
    port: int
    path: str

    @property
    def url(self) -> str:
        return f"{self.scheme}://{self.authority}{self.path}"

    @property
    def authority(self) -> str:
        return self.host if self.port in (HTTP_PORT, HTTPS_PORT) else f"{self.host}:{self.port}"


def report_drill(cluster: Cluster, drill: DrillHost, address: str) -> None:
    """``address`` is this host's. Raises Failure unless the data is back, the workloads run and the sites answer."""
    recovery = wait_for_recovery(cluster, untested=drill.untested, checks_sites=False)
    listed = sorted(set(_list_sites(cluster, recovery.namespaces)))
    sites = [site for site in listed if _is_proxied(cluster, site)]
    elsewhere = [site.host for site in listed if site not in sites] + _routed_hosts(cluster, recovery.namespaces)
    untested = drill.untested | {f"site {host}": "no Ingress of the built-in proxy serves it" for host in elsewhere}
    results = _request_until_answered(sites, address, 0 if recovery.obstacles else _WARM_UP_SECONDS)
    seconds = int((dt.datetime.now(dt.UTC) - drill.started_at).total_seconds())
    lines = [f"cluster state: restored to {drill.state_at:%Y-%m-%d %H:%M:%S} UTC", *describe_volumes(cluster)]
    lines += [f"site {site.url}: {_describe(result)}" for site, result in results.items()]
    lines += [f"not tested: {workload}, because {why}" for workload, why in sorted(untested.items())]
    failures = [
        *recovery.obstacles,
        *(f"{site.url} {_describe(result)}" for site, result in results.items() if not has_answered(result)),
        *(f"no backup held {each.name}" for each in unknown_host_data(recovery.left_out)),
    ]
    for line in ("", *lines, *(f"failed: {each}" for each in failures)):
        echo(sanitized(line))
    print_not_restored(recovery.left_out)
    took = f"{seconds // 60} min {seconds % 60} s"
    if failures:
        hint = f"see `orchestr8 status`; repeating this command checks again. To end the drill: {END_DRILL}"
        raise Failure(sanitized(f"the drill failed after {took}: {failures[0]}"), hint, CHECK_FAILED)
    echo(f"the drill passed in {took}{f', with {len(untested)} not tested' if untested else ''}")
    echo(f"The sites stay up at {address}. To end the drill, or before the next one: {END_DRILL}")


def _describe(result: ProxyResult) -> str:
    return f"responds with {result}" if isinstance(result, int) else result


def _list_sites(cluster: Cluster, namespaces: Collection[str]) -> Iterator[_Site]:
    """Yield each host name of an Ingress, with its shortest path."""
    settings = next(each["spec"].get("ingress", {}) for each in list_all(cluster, "clustersettings"))
    for ingress in list_all(cluster, "ingresses"):
        namespace, spec = ingress["metadata"]["namespace"], ingress["spec"]
        secure = {host for each in spec.get("tls") or () for host in each.get("hosts") or ()}
        for rule in (spec.get("rules") or ()) if namespace in namespaces else ():
            if (host := rule.get("host")) and not host.startswith("*"):
                paths = (each.get("path") or "/" for each in rule.get("http", {}).get("paths", ()))
                path = min(paths, key=len, default="/")
                if host in secure or f"*.{host.partition('.')[2]}" in secure:
                    yield _Site(namespace, "https", host, settings.get("httpsPort") or HTTPS_PORT, path)
                else:
                    yield _Site(namespace, "http", host, settings.get("httpPort") or HTTP_PORT, path)


def _is_proxied(cluster: Cluster, site: _Site) -> bool:
    return bool(cluster.api.get(f"/orchestr8/v1/ingress-hosts/{quote(site.namespace)}/{quote(site.host)}")["problems"])


def _routed_hosts(cluster: Cluster, namespaces: Collection[str]) -> list[str]:
    if cluster.by_kind("gateway.networking.k8s.io/v1", "HTTPRoute") is None:
        return []
    routes = (each for each in list_all(cluster, "httproutes") if each["metadata"]["namespace"] in namespaces)
    return [host for each in routes for host in each["spec"].get("hostnames") or ()]


def _request_until_answered(sites: list[_Site], address: str, seconds: float) -> dict[_Site, ProxyResult]:
    """A pod without a probe is ready before its server listens, and the proxy learns of it later still."""
    deadline, results = time.monotonic() + seconds, {each: _request(each, address) for each in sites}
    while time.monotonic() < deadline and (due := [each for each in sites if not has_answered(results[each])]):
        time.sleep(_RETRY_SECONDS)
        results |= {each: _request(each, address) for each in due}
    return results


def _request(site: _Site, address: str) -> ProxyResult:
    """Request the site from this host's proxy. DNS would lead to production, and so would a redirect."""
    with contextlib.closing(http.client.HTTPConnection(site.host, site.port)) as connection:
        try:
            connection.sock = socket.create_connection((address, site.port), site_check.RESPONSE_SECONDS)
            if site.scheme == "https":
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # the certificate may be from a CA of the cluster
                context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
                connection.sock = context.wrap_socket(connection.sock, server_hostname=site.host)
            connection.request("GET", site.path, headers={"Host": site.authority, "User-Agent": "orchestr8"})
            response = connection.getresponse()
            no_route = OWN_ANSWERS[http.HTTPStatus.NOT_FOUND].encode()
            is_unknown = response.status == http.HTTPStatus.NOT_FOUND and response.read(len(no_route)) == no_route
            return "is not served by the proxy" if is_unknown else response.status
        except (OSError, UnicodeError, http.client.HTTPException) as error:
            return f"does not respond ({error})"
