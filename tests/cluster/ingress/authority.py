"""An ACME server for the lab: Debian's Pebble, with a DNS server that resolves every name to one address."""

from __future__ import annotations

import datetime as dt
import json
import ssl
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from orchestr8.pki import ca, certificates
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.ingress.conftest import SETTINGS
from tests.cluster.lab import Host
from tests.cluster.lab.lab import REGISTRY_HOST
from tests.support.cluster.ingress.ingress import AUTHORITY

_PORT, _MANAGEMENT, _DNS = 14000, 15000, 8053
# Pebble rejects this percentage of valid nonces. An order fails after five rejections in a row, so keep it low.
_ENVIRONMENT = {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "5"}


@dataclass(frozen=True)
class Authority:
    """A running ACME server.

    ``directory`` is its directory URL, ``trust`` is the CA (PEM) of that URL, and ``issuer`` is the CA (PEM) of the
    certificates that it issues.
    """

    directory: str
    trust: str
    issuer: str


@contextmanager
def pebble(
    cluster: Cluster, host: Host, authority: ca.Authority, now: dt.datetime, *, names_are: str
) -> Iterator[Authority]:
    """Run Pebble on ``host``. It resolves every name to ``names_are`` and validates challenges on port 80."""
    key = ca.new_key()
    chain = certificates.issue(authority, key.public_key(), certificates.master("pebble", [host.ip]), now)
    host.write("/etc/pebble.crt", chain.decode())
    host.write("/etc/pebble.key", ca.key_to_pem(key).decode())
    settings = {
        "listenAddress": f"{host.ip}:{_PORT}",
        "managementListenAddress": f"{host.ip}:{_MANAGEMENT}",
        "certificate": "/etc/pebble.crt",
        "privateKey": "/etc/pebble.key",
        "httpPort": 80,
        "tlsPort": 443,
        "ocspResponderURL": "",
        "externalAccountBindingRequired": False,
    }
    host.write("/etc/pebble.json", json.dumps({"pebble": settings}))
    dns = ["pebble-challtestsrv", "-defaultIPv4", names_are, "-defaultIPv6", "", "-dns01", f"{host.ip}:{_DNS}"]
    dns += ["-http01", "", "-https01", "", "-tlsalpn01", "", "-management", f"{host.ip}:8055"]
    server = ["pebble", "-config", "/etc/pebble.json", "-dnsserver", f"{host.ip}:{_DNS}", "-strict"]
    log = host.directory / "pebble.log"
    with log.open("w") as out:
        processes = [
            host.popen(dns, stdout=out, stderr=out),
            host.popen(server, env=_ENVIRONMENT, stdout=out, stderr=out),
        ]
        try:
            trust = authority.certificate_pem.decode()
            context = ssl.create_default_context(cadata=trust)

            def root() -> str:
                try:
                    url = f"https://{host.ip}:{_MANAGEMENT}/roots/0"
                    with urllib.request.urlopen(url, context=context, timeout=5) as answer:
                        return str(answer.read().decode())
                except OSError:
                    return ""

            issuer = until(f"Pebble serves its root certificate ({log})", root, holds=bool)
            until(  # a failed order is retried only after a minute
                f"Pebble and its DNS server are listening ({log})",
                lambda: host.run(["ss", "-Hlntu"]).stdout.split(),
                holds=lambda fields: {f"{host.ip}:{_PORT}", f"{host.ip}:{_DNS}"} <= set(fields),
            )
            yield Authority(f"https://{host.ip}:{_PORT}/dir", trust, issuer)
        finally:
            for process in processes:
                process.kill()
                process.wait()


@contextmanager
def acme_enabled(cluster: Cluster, *, names_are: str) -> Iterator[Authority]:
    """Let the cluster order from Pebble. The setting ends with the server, or later tests would wait for its orders."""

    def configure(acme: dict[str, str] | None) -> None:
        change = {"spec": {"ingress": {"acme": acme}}}
        cluster.api.request("PATCH", f"{SETTINGS}/cluster", change, media_type="application/merge-patch+json")

    now = dt.datetime.now(dt.UTC)
    with pebble(cluster, cluster.lab[REGISTRY_HOST], AUTHORITY, now, names_are=names_are) as authority:
        configure({"directory": authority.directory, "email": "ops@example.com", "caBundle": authority.trust})
        try:
            yield authority
        finally:
            configure(None)
