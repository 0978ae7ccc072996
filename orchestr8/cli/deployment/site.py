"""Prepare the cluster for a host name, wait until the proxies serve it, and tell the user how to reach it."""

from __future__ import annotations

import contextlib
import http.client
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple
from urllib.parse import quote, urlsplit

from orchestr8.api.well_known import PROXY_LABEL
from orchestr8.cli.cluster import Cluster, ResourceRef
from orchestr8.cli.display import output
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.failures import DENIED, FAILED, TIMED_OUT, Failure
from orchestr8.cli.transport.http import MERGE
from orchestr8.client.resources import with_query
from orchestr8.errors import Conflict, Forbidden, NotFound, OlderMasters, Orchestr8Error
from orchestr8.manifests.application import Document, host_problem, normalize_host

_ENABLE = """orchestr8 patch clustersettings cluster --type merge -p '{"spec":{"ingress":{"enabled":true}}}'"""
_POLL_SECONDS = 0.2
_CONNECT_SECONDS = 2.0
_RESPONSE_SECONDS = 15.0
_PERSISTENT_SECONDS = 30.0  # enough for a proxy to reload, and for a node to update its Service rules
_PROXY_ERRORS = (502, 503, 504)
_ADDRESSES_SHOWN = 3
_PROBE_PATH = "/.well-known/orchestr8-probe"
_REFUSES = "does not accept HTTPS connections"
_UNREACHABLE = "is unreachable"


class _Obstacle(NamedTuple):
    """A reason why the host is not served yet. The wait fails once it has lasted for ``patience_seconds``."""

    text: str
    hint: str = ""
    patience_seconds: float = float("inf")


class HttpsSite:
    """A host name in the cluster's current namespace."""

    def __init__(self, cluster: Cluster, host: str) -> None:
        if problem := host_problem(host):
            raise Failure(f"invalid host {host!r}: it {problem}", exit_code=2)
        self._cluster, self.host = cluster, normalize_host(host)
        self._old_failures: list[Document] = []
        self._is_new = True
        self._unreachable: set[str] = set()

    def report(self) -> Document:
        """Return the master's IngressHostReport."""
        try:
            path = f"/orchestr8/v1/ingress-hosts/{quote(self._cluster.namespace)}/{self.host}"
            return dict(self._cluster.api.get(path))
        except NotFound:
            raise OlderMasters("the master is too old to set up a host name: run `orchestr8 upgrade` first") from None

    def check(self, ingress: str) -> None:
        """Raise an error if the Ingress could not serve this host. Nothing is changed."""
        report = self.report()
        if report["taken"]:
            raise Conflict(f"{self.host} belongs to another namespace or to a Gateway: choose another host name")
        if report["problems"] and ingress not in report["problems"]:
            raise Conflict(f"Ingress {min(report['problems'])} already serves {self.host}: choose another host name")
        if not report["enabled"]:
            self._enable_ingress(dry_run=True)
        self._is_new = not report["issuer"]
        self._old_failures = self._certificate_failures(ingress)

    def enable_ingress(self) -> None:
        if not self.report()["enabled"]:
            self._enable_ingress(dry_run=False)
            echo("Enabled Ingress: the nodes now accept HTTP and HTTPS requests.", err=True)

    def _enable_ingress(self, *, dry_run: bool) -> None:
        path = self._cluster.path(ResourceRef(self._cluster.find("clustersettings"), "cluster"))
        path, patch = with_query(path, {"dryRun": "All" if dry_run else ""}), {"spec": {"ingress": {"enabled": True}}}
        try:
            self._cluster.api.request("PATCH", path, patch, content_type=MERGE)
        except Forbidden:
            message = "Ingress is disabled, and you do not have permission to enable it"
            raise Failure(message, f"ask an administrator to run: {_ENABLE}", DENIED) from None

    def wait_until_served(self, ingress: str, deadline: float) -> None:
        """Wait until the application responds through every proxy, and print its URL. Raises Failure."""
        previous, since = None, 0.0
        with output.ProgressLine() as progress:
            while obstacle := self._find_obstacle(report := self.report(), ingress):
                now = time.monotonic()
                if obstacle != previous:
                    previous, since = obstacle, now
                if now >= min(deadline, since + obstacle.patience_seconds):
                    hint = obstacle.hint or f"orchestr8 why ingress/{ingress} -n {self._cluster.namespace}"
                    message = f"{report['url']} is not served: {obstacle.text}"
                    raise Failure(message, hint, TIMED_OUT if now >= deadline else FAILED)
                progress.update(obstacle.text)
                time.sleep(_POLL_SECONDS)
        output.print_warnings(report["problems"][ingress])
        if self._unreachable:
            addresses = ", ".join(sorted(self._unreachable))
            output.print_warnings([f"this computer cannot reach {addresses}, so the site was not tested there"])
        echo(self._summary(report))

    def _find_obstacle(self, report: Document, ingress: str) -> _Obstacle | None:
        if report["taken"] or ingress not in report["problems"]:
            return _Obstacle("the built-in proxy has not accepted the Ingress", "", _PERSISTENT_SECONDS)
        if not report["addresses"]:
            return self._proxy_obstacle()
        problems = "; ".join(report["problems"][ingress])
        if not report["issuer"]:
            return self._certificate_obstacle(report, ingress)
        addresses = [each for each in report["addresses"] if each not in self._unreachable]
        with ThreadPoolExecutor(len(report["addresses"])) as pool:
            results = dict(zip(addresses, pool.map(lambda each: _request(each, report), addresses), strict=True))
        self._unreachable.update(address for address, result in results.items() if result == _UNREACHABLE)
        for address, result in results.items():
            if result == _REFUSES:
                hint = "stop any other program on that node's ports 80 and 443. For details: orchestr8 status"
                return _Obstacle(f"the proxy on {address} {result}", hint, _PERSISTENT_SECONDS)
            if result not in ("", _UNREACHABLE):
                return _Obstacle(problems or f"the proxy on {address} {result}", "", _PERSISTENT_SECONDS)
        return None

    def _proxy_obstacle(self) -> _Obstacle:
        cluster = self._cluster
        with contextlib.suppress(Orchestr8Error):  # only administrators can see the proxies
            for pod in cluster.list(cluster.find("pods"), "kube-system", labelSelector=f"{PROXY_LABEL}=proxy"):
                name = pod["metadata"]["name"]
                if problem := cluster.api.get(f"/orchestr8/v1/why/kube-system/{name}").get("problem"):
                    hint = f"check that ports 80 and 443 are free: orchestr8 logs -n kube-system {name}"
                    return _Obstacle(f"no proxy is ready yet: {problem['cause']}", hint, 2 * _PERSISTENT_SECONDS)
        return _Obstacle("no proxy is ready yet", "orchestr8 status", 4 * _PERSISTENT_SECONDS)

    def _certificate_obstacle(self, report: Document, ingress: str) -> _Obstacle:
        if failures := self._certificate_failures(ingress):
            hint = f"point {self.host} at {_some_addresses(report)} and open port 80; the order is retried by itself"
            if report.get("dns01"):  # absent on older masters
                hint = "orchestr8 certificate dns check"
            patience_seconds = _PERSISTENT_SECONDS if failures == self._old_failures else 0
            text = f"no certificate for {failures[-1]['message']}"
            return _Obstacle(text, hint if report["acme"] else "", patience_seconds)
        text = "; ".join(each for each in report["problems"][ingress] if not each.endswith("does not exist"))
        return _Obstacle(text, "", _PERSISTENT_SECONDS) if text else _Obstacle("there is no certificate yet")

    def _certificate_failures(self, ingress: str) -> list[Document]:
        selector = f"involvedObject.kind=Ingress,involvedObject.name={ingress},reason=CertificateFailed"
        try:
            events = self._cluster.list(self._cluster.find("events"), self._cluster.namespace, fieldSelector=selector)
            own = [each for each in events if self.host in each["message"].partition(": ")[0].split(", ")]
        except Forbidden:
            return []
        return sorted(own, key=lambda each: each.get("lastTimestamp") or "")

    def _summary(self, report: Document) -> str:
        lines = [""]
        if report["issuer"] == "cluster" and report["acme"]:
            lines.append("ACME has not issued a certificate yet.")
        if report["ca"]:
            lines += [
                "The certificate comes from a CA of the cluster. To trust it, save the CA and",
                "import the file into your browser, or pass it to curl with --cacert:",
                f"  {ca_command(report, self._cluster.namespace)} > ca.crt",
            ]
        if self._is_new and (report["issuer"] != "acme" or report.get("dns01")):
            lines.append(f"Point {self.host} at {_some_addresses(report)} in DNS or /etc/hosts.")
        return "\n".join([*lines, *([""] if lines[-1] else []), report["url"]])


def ca_command(report: Document, namespace: str) -> str:
    return f"orchestr8 certificate ingress-ca {' '.join(report['caHosts'])} -n {namespace}"


def _some_addresses(report: Document) -> str:
    return " or ".join(report["addresses"][:_ADDRESSES_SHOWN])


def site_problem(report: Document) -> str:
    """Return why a host name is not served, or "". Only a site with a certificate is requested.

    The request is for a page that does not exist, so that the application does not count it as a visit.
    """
    if not report["addresses"]:
        return "no proxy is ready yet"
    results = ((each, _request(each, report, _PROBE_PATH)) for each in report["addresses"] if report["issuer"])
    return next((f"the proxy on {each} {result}" for each, result in results if result not in ("", _UNREACHABLE)), "")


def _request(address: str, report: Document, path: str = "/") -> str:
    """Request the site from one proxy, without DNS. Return what is wrong, or "" if the application responded."""
    url = urlsplit(report["url"])
    try:
        plain = socket.create_connection((address, url.port or http.client.HTTPS_PORT), _CONNECT_SECONDS)
    except ConnectionRefusedError:
        return _REFUSES
    except OSError:
        return _UNREACHABLE
    # This computer may not trust the issuer, so the certificate is compared with the expected one instead.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    plain.settimeout(_RESPONSE_SECONDS)
    problem = "has not loaded the certificate yet"
    with plain, contextlib.closing(http.client.HTTPConnection(url.netloc)) as connection:
        try:
            connection.sock = secure = context.wrap_socket(plain, server_hostname=url.hostname)
            if secure.getpeercert(binary_form=True) != ssl.PEM_cert_to_DER_cert(report["certificate"]):
                return problem
            problem = "gets no response from the application"
            connection.request("GET", path, headers={"User-Agent": "orchestr8"})
            status = connection.getresponse().status
        except (OSError, http.client.HTTPException) as error:
            return "" if "CERTIFICATE_REQUIRED" in str(error) else problem  # the site demands client certificates
    return f"responds with {status}: check that the port speaks plain HTTP" if status in _PROXY_ERRORS else ""
