"""Serve the dashboard and git webhooks under a host name with an ACME certificate, or stop doing so."""

from __future__ import annotations

import base64
import contextlib
from collections.abc import Mapping

from orchestr8.api.cluster.ingress_settings import LETS_ENCRYPT
from orchestr8.applications.objects import Document
from orchestr8.applications.public_host import PUBLIC_NAME, PUBLIC_NAMESPACE, TOKEN_KEY, WAKE_PATH, public_ingress
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.objects.site import HttpsSite
from orchestr8.cli.objects.writing import reference, write_objects
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.cli.transport.http import MERGE
from orchestr8.errors import NotFound

_SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"
_NAMES = {"Secret": PUBLIC_NAME, "Ingress": PUBLIC_NAME}
_WAIT_SECONDS = 300.0


def serve_public_host(cluster: Cluster, host: str, acme_directory: str, *, is_webhook_only: bool) -> None:
    """Wait until a master responds through every proxy. Raises Failure."""
    cluster.namespace = PUBLIC_NAMESPACE
    site = HttpsSite(cluster, host, WAKE_PATH if is_webhook_only else "/ui/")
    site.check(PUBLIC_NAME)
    if acme_directory:
        change = {"spec": {"ingress": {"acme": {"directory": acme_directory}}}}
        cluster.api.request("PATCH", _SETTINGS, change, content_type=MERGE)
    elif not site.report()["acme"]:
        raise Failure("no ACME server is configured", f"for Let's Encrypt, add --acme-directory {LETS_ENCRYPT}")

    def plan(live: Mapping[str, Document]) -> list[Document]:
        metadata = {"name": PUBLIC_NAME, "namespace": PUBLIC_NAMESPACE}
        secret = live.get("Secret", {"apiVersion": "v1", "kind": "Secret", "metadata": metadata})
        data = {TOKEN_KEY: base64.b64encode(cluster.random_bytes(32).hex().encode()).decode(), **secret.get("data", {})}
        return [
            secret | {"data": data},
            public_ingress(site.host, live.get("Ingress"), is_webhook_only=is_webhook_only),
        ]

    write_objects(cluster, ChangeSender(None, "none"), _NAMES, plan)
    site.enable_ingress()
    site.wait_until_served(PUBLIC_NAME, cluster.clock.monotonic_seconds() + _WAIT_SECONDS, allows_errors=False)
    served = "only git webhooks" if is_webhook_only else "git webhooks, the dashboard and its API, which needs a login"
    echo(f"This address serves {served}. In existing webhook URLs, replace the master's address with it.", err=True)


def remove_public_host(cluster: Cluster) -> None:
    """The certificate is kept, because ACME servers limit how often they issue one."""
    cluster.namespace = PUBLIC_NAMESPACE
    for kind in reversed(_NAMES):
        with contextlib.suppress(NotFound):
            cluster.api.request("DELETE", cluster.path(reference(cluster, kind, PUBLIC_NAME)))
    echo("The dashboard and git webhooks are served only at the masters' addresses.")
