"""Benchmark of Ingress update latency and proxy memory with 1,000 hosts and 200 certificates.

The certificates are as large as those of a public CA: 2048-bit RSA, with an issuer in each chain. Latency runs from the
POST of a new Ingress until the worker serves its host on port 80.
"""

from __future__ import annotations

import base64
import datetime as dt
import os
import time
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from tests.bench.client import Requests, Way
from tests.bench.figures import Figure
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.ingress.asking import ask
from tests.cluster.ingress.conftest import SETTINGS, settings
from tests.cluster.lab.inside import entered

HOSTS, CERTIFICATES = 1_000, 200
_IN_DEFAULT = "/api/v1/namespaces/default"
_INGRESSES = "/apis/networking.k8s.io/v1/namespaces/default/ingresses"
_CONFIG = "/api/v1/namespaces/kube-system/secrets/orchestr8-ingress-haproxy"
_QUIET_SECONDS = 2.0  # the proxy waits a second between reloads
_PEM = serialization.Encoding.PEM


def measure(cluster: Cluster, way: Way, repetitions: int) -> list[Figure]:
    with entered(cluster.lab.segment):
        return _measure(cluster, way, repetitions)


def _measure(cluster: Cluster, way: Way, repetitions: int) -> list[Figure]:
    api, (worker,) = cluster.api, cluster.workers
    made = objects()
    with Requests(way, way.servers[0]) as request:
        for each in made:
            request("POST", _INGRESSES if each["kind"] == "Ingress" else f"{_IN_DEFAULT}/{each['kind'].lower()}s", each)
    api.request("POST", SETTINGS, settings(enabled=True))

    def wait_for(host: str, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while _status(worker.ip, host) != 308:
            assert time.monotonic() < deadline, f"{host} is not served"
            time.sleep(0.01)

    wait_for(_host(HOSTS - 1), 120)
    last = f"{_INGRESSES}/site-{HOSTS - 1}"
    until("all have their address", lambda: api.get(last)["status"]["loadBalancer"], holds=bool, seconds=120)
    seconds = []
    for number in range(HOSTS, HOSTS + 3 * repetitions):
        time.sleep(_QUIET_SECONDS)
        started = time.monotonic()
        api.request("POST", _INGRESSES, _ingress(number))
        wait_for(_host(number), 60)
        seconds.append(time.monotonic() - started)
    time.sleep(_QUIET_SECONDS)
    size = sum(len(base64.b64decode(each)) for each in api.get(_CONFIG)["data"].values())
    resident = _resident_bytes(worker.run(["pgrep", "-nx", "haproxy"]).stdout.strip(), worker)
    api.request("DELETE", f"{SETTINGS}/cluster")
    among = f"{HOSTS:,} hosts with {CERTIFICATES} certificates"
    return [
        Figure(f"a change is served, {among}", "s", seconds, target=1.0),
        Figure(f"configuration of the proxies, {among}", "KiB", [size / 1024], target=768),
        Figure(f"memory of the proxy, {among}, RSS", "MB", [resident / 1e6]),
    ]


def objects() -> list[dict[str, Any]]:
    issuer_key = rsa.generate_private_key(65537, 2048)
    issuer = _certificate(["issuer.lab"], issuer_key, issuer_key)
    made: list[dict[str, Any]] = []
    for number in range(CERTIFICATES):
        key = rsa.generate_private_key(65537, 2048)
        chain = _certificate([_host(each) for each in range(number, HOSTS, CERTIFICATES)], key, issuer_key) + issuer
        pem = key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        data = {"tls.crt": base64.b64encode(chain).decode(), "tls.key": base64.b64encode(pem).decode()}
        made.append({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": f"tls-{number}"}, "data": data})
    for number in range(HOSTS):
        spec = {"ports": [{"port": 80}]}
        made.append({"apiVersion": "v1", "kind": "Service", "metadata": {"name": f"site-{number}"}, "spec": spec})
    return [*made, *map(_ingress, range(HOSTS))]


def _host(number: int) -> str:
    return f"site-{number}.example.lab"


def _ingress(number: int) -> dict[str, Any]:
    """Return an Ingress that redirects on port 80, so that it needs no pod."""
    backend = {"service": {"name": f"site-{number % HOSTS}", "port": {"number": 80}}}
    rule = {"host": _host(number), "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
    spec = {"rules": [rule], "tls": [{"hosts": [_host(number)], "secretName": f"tls-{number % CERTIFICATES}"}]}
    meta = {"name": f"site-{number}", "annotations": {"nginx.ingress.kubernetes.io/ssl-redirect": "true"}}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": meta, "spec": spec}


def _certificate(hosts: list[str], key: rsa.RSAPrivateKey, issuer_key: rsa.RSAPrivateKey) -> bytes:
    name, issuer = (x509.Name.from_rfc4514_string(f"CN={each}") for each in (hosts[0], "issuer.lab"))
    now = dt.datetime.now(dt.UTC)
    builder = x509.CertificateBuilder(
        issuer, name, key.public_key(), x509.random_serial_number(), now, now + dt.timedelta(days=90)
    ).add_extension(x509.SubjectAlternativeName([x509.DNSName(each) for each in hosts]), critical=False)
    # Incompressible padding, the size of the two signed certificate timestamps in a public certificate.
    stamps = x509.UnrecognizedExtension(x509.ObjectIdentifier("2.999.1"), os.urandom(240))
    return builder.add_extension(stamps, critical=False).sign(issuer_key, hashes.SHA256()).public_bytes(_PEM)


def _status(address: str, host: str) -> int:
    try:
        return ask(address, host)[0]
    except OSError:
        return 0


def _resident_bytes(pid: str, worker: Any) -> int:
    return int(worker.run(["cat", f"/proc/{pid}/statm"]).stdout.split()[1]) * os.sysconf("SC_PAGE_SIZE")
