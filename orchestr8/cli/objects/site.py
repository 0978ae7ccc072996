"""Prepare the cluster for a host name, wait until the proxies serve it, and tell the user how to reach it."""

from __future__ import annotations

import contextlib
import http.client
import shlex
import socket
import ssl
from collections.abc import Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import compress, starmap
from urllib.parse import quote, urlsplit

from orchestr8.api.well_known import PROXY_LABEL
from orchestr8.applications import site_check
from orchestr8.applications.objects import Document, host_problem, normalize_host
from orchestr8.applications.site_check import UNREACHABLE, ProxyResult, SiteObstacle
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import DENIED, FAILED, TIMED_OUT, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.http import MERGE
from orchestr8.client.resources import with_query
from orchestr8.errors import Forbidden, Orchestr8Error

_POLL_SECONDS = 0.2
_CONNECT_SECONDS = 2.0
_SERVER_ERROR_SECONDS = 5.0  # an old pod may still receive a request, and an application may be warming up
_PROBE_PATH = "/.well-known/orchestr8-probe"


class HttpsSite:
    """A host name in the cluster's current namespace. A request for ``path`` shows whether it is served."""

    def __init__(self, cluster: Cluster, host: str, path: str = "/") -> None:
        if problem := host_problem(host):
            raise Failure(f"invalid host {host!r}: it {problem}", exit_code=2)
        self._cluster, self.host = cluster, normalize_host(host)
        self._path = path
        self._old_failures: list[Document] = []
        self._is_new = True
        self._unreachable: set[str] = set()
        self._results: dict[str, ProxyResult] = {}

    def report(self) -> Document:
        """Return the master's IngressHostReport."""
        path = f"/orchestr8/v1/ingress-hosts/{quote(self._cluster.namespace)}/{self.host}"
        return dict(self._cluster.api.get(path))

    def check(self, ingress: str, guards: Collection[str] = ()) -> None:
        """Raise an error if the Ingress could not serve this host. Nothing is changed."""
        report = self.report()
        site_check.check_host_is_free(report, self.host, ingress, guards)
        if not report["enabled"]:
            self._enable_ingress(dry_run=True)
        self._is_new = not report["issuer"]
        self._old_failures = self._certificate_failures(ingress)

    def enable_ingress(self) -> None:
        if not self.report()["enabled"]:
            self._enable_ingress(dry_run=False)
            echo(site_check.INGRESS_ENABLED, err=True)

    def _enable_ingress(self, *, dry_run: bool) -> None:
        path = self._cluster.path(ResourceRef(self._cluster.find("clustersettings"), "cluster"))
        path = with_query(path, {"dryRun": "All" if dry_run else ""})
        try:
            self._cluster.api.request("PATCH", path, site_check.ENABLE_INGRESS, content_type=MERGE)
        except Forbidden:
            raise Failure(site_check.ingress_is_disabled().message, exit_code=DENIED) from None

    def wait_until_served(self, ingress: str, deadline: float, *, allows_errors: bool = True) -> None:
        wait_for_sites([self], ingress, deadline, allows_errors=allows_errors)

    def wait(self, ingress: str, deadline: float, *, allows_errors: bool) -> Document:
        """Return the report once the application responds through every proxy. Raises Failure."""
        previous, since = None, 0.0
        with printing.ProgressLine() as progress:
            while obstacle := self._find_obstacle(report := self.report(), ingress) or (
                None if allows_errors else self._server_error(report)
            ):
                now = self._cluster.clock.monotonic_seconds()
                if obstacle != previous:
                    previous, since = obstacle, now
                if now >= min(deadline, since + obstacle.patience_seconds):
                    hint = obstacle.hint or f"orchestr8 why ingress/{shlex.quote(ingress)} -n {self._cluster.namespace}"
                    message = f"{report['url']} is not served: {obstacle.text}"
                    raise Failure(message, hint, TIMED_OUT if now >= deadline else FAILED)
                progress.update(f"waiting for the site: {obstacle.text}")
                self._cluster.clock.sleep(_POLL_SECONDS)
        return report

    def print_summary(self, report: Document) -> None:
        printing.print_warnings(filter(None, [site_check.server_error(report, self._results)]))
        _warn_about_unreachable(self._unreachable)
        echo(site_summary(report, self.host, self._cluster.namespace, is_new=self._is_new))

    def _find_obstacle(self, report: Document, ingress: str) -> SiteObstacle | None:
        if obstacle := site_check.acceptance_obstacle(report, ingress):
            return obstacle
        if not report["addresses"]:
            return site_check.proxy_obstacle(self._proxy_problems())
        if not report["issuer"]:
            failures = self._certificate_failures(ingress)
            return site_check.certificate_obstacle(report, self.host, ingress, failures, self._old_failures)
        addresses = [each for each in report["addresses"] if each not in self._unreachable]
        with ThreadPoolExecutor(len(report["addresses"])) as pool:
            results = pool.map(lambda each: _request(each, report, self._path), addresses)
            self._results = dict(zip(addresses, results, strict=True))
        self._unreachable.update(address for address, result in self._results.items() if result == UNREACHABLE)
        return site_check.response_obstacle(report, ingress, self._results)

    def _server_error(self, report: Document) -> SiteObstacle | None:
        error, hint = site_check.server_error(report, self._results), "orchestr8 status"
        return SiteObstacle(error, hint, _SERVER_ERROR_SECONDS) if error else None

    def _proxy_problems(self) -> Iterator[tuple[str, str]]:
        cluster = self._cluster
        with contextlib.suppress(Orchestr8Error):  # only administrators can see the proxies
            for pod in cluster.list(cluster.find("pods"), "kube-system", labelSelector=f"{PROXY_LABEL}=proxy"):
                name = pod["metadata"]["name"]
                if problem := cluster.api.get(f"/orchestr8/v1/why/kube-system/{name}").get("problem"):
                    yield name, problem["cause"]

    def _certificate_failures(self, ingress: str) -> list[Document]:
        selector = f"involvedObject.kind=Ingress,involvedObject.name={ingress},reason={site_check.CERTIFICATE_FAILED}"
        try:
            events = self._cluster.list(self._cluster.find("events"), self._cluster.namespace, fieldSelector=selector)
            return site_check.certificate_failures(events, self.host)
        except Forbidden:
            return []


def wait_for_sites(sites: Sequence[HttpsSite], ingress: str, deadline: float, *, allows_errors: bool = True) -> None:
    """Wait for the host names of one Ingress, and print their URLs. Raises Failure.

    With ``allows_errors``, a server error from the application is only a warning.
    """
    reports = [each.wait(ingress, deadline, allows_errors=allows_errors) for each in sites]
    for report in reports[-1:]:  # the earlier ones may still miss the certificates of the later names
        printing.print_warnings(report["problems"][ingress])
    for site, report in zip(sites, reports, strict=True):
        site.print_summary(report)


def site_summary(report: Document, host: str, namespace: str, *, is_new: bool) -> str:
    """Return the URL. For a new site, first say what the user must do before a browser can open it."""
    lines = [""]
    if report["issuer"] == "cluster" and report["acme"]:
        lines.append("ACME has not issued a certificate yet.")
    if is_new and report["ca"]:
        lines += [
            "The certificate comes from a CA of the cluster. To trust it, save the CA and",
            "import the file into your browser, or pass it to curl with --cacert:",
            f"  {ca_command(report, namespace)} > {host.removeprefix('*.')}.ca.crt",
        ]
    if is_new and (report["issuer"] != "acme" or report["dns01"]):
        lines.append(f"Point {host} at {site_check.some_addresses(report)} in DNS or /etc/hosts.")
    if is_new and report["addressAdvice"]:
        lines.append(report["addressAdvice"])
    return "\n".join([*lines, *([""] if lines[-1] else []), report["url"]])


def warn_about_closed_ports(report: Document) -> None:
    """Warn if this computer cannot connect to a proxy that the leader has checked, as behind a firewall."""

    def is_closed(address: str) -> bool:
        connection = _connect(address, report)
        if isinstance(connection, socket.socket):
            connection.close()
        return isinstance(connection, str)

    with ThreadPoolExecutor(len(report["addresses"]) or 1) as pool:
        _warn_about_unreachable(list(compress(report["addresses"], pool.map(is_closed, report["addresses"]))))


def _warn_about_unreachable(addresses: Collection[str]) -> None:
    if addresses:
        listed = ", ".join(sorted(addresses))
        printing.print_warnings([f"this computer cannot reach {listed}, so the site was not tested from here"])


def ca_command(report: Document, namespace: str) -> str:
    return f"orchestr8 certificate ingress-ca {shlex.join(report['caHosts'])} -n {namespace}"


def site_problem(report: Document) -> str:
    """Return why a host name is not served, or "". Only a site with a certificate is requested.

    The request is for a page that does not exist, so that the application does not count it as a visit.
    """
    if not report["addresses"]:
        return "no proxy is ready yet"
    results = ((each, _request(each, report, _PROBE_PATH)) for each in report["addresses"] if report["issuer"])
    return next(filter(None, starmap(site_check.proxy_problem, results)), "")


def _connect(address: str, report: Document) -> socket.socket | str:
    port = urlsplit(report["url"]).port or http.client.HTTPS_PORT
    try:
        return socket.create_connection((address, port), _CONNECT_SECONDS)
    except ConnectionRefusedError:
        return site_check.REFUSES
    except OSError:
        return UNREACHABLE


def _request(address: str, report: Document, path: str) -> ProxyResult:
    """Request the site from one proxy, without DNS."""
    url = urlsplit(report["url"])
    if isinstance(plain := _connect(address, report), str):
        return plain
    # This computer may not trust the issuer, so the certificate is compared with the expected one instead.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    plain.settimeout(site_check.RESPONSE_SECONDS)
    problem = site_check.OLD_CERTIFICATE
    with plain, contextlib.closing(http.client.HTTPConnection(url.netloc)) as connection:
        try:
            connection.sock = secure = context.wrap_socket(plain, server_hostname=url.hostname)
            if secure.getpeercert(binary_form=True) != ssl.PEM_cert_to_DER_cert(report["certificate"]):
                return problem
            problem = site_check.NO_RESPONSE
            connection.request("GET", path, headers={"User-Agent": "orchestr8"})
            return connection.getresponse().status
        except (OSError, http.client.HTTPException) as error:
            return site_check.NEEDS_CLIENT_CERTIFICATE if "CERTIFICATE_REQUIRED" in str(error) else problem
