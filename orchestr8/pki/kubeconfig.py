"""Renders kubeconfigs for kubectl and our CLI.

A kubeconfig contains the CA, one user's certificate and key, and a master's address. kubectl supports only one server
per cluster, so an extension lists all masters, which our CLI uses for failover. Format: Kubernetes reference,
kubeconfig v1.
"""

from __future__ import annotations

import base64
import copy
import datetime as dt
from collections.abc import Mapping, Sequence
from typing import Any

from orchestr8.config import MasterSettings
from orchestr8.errors import BadRequest
from orchestr8.pki import ca, certificates, files
from orchestr8.util.names import host_port

EXTENSION = "orchestr8.io/servers"
NAME = "orchestr8"
_ALL_ADDRESSES = ("0.0.0.0", "::", "")  # these include localhost


def document(
    authority: ca.Authority,
    subject: certificates.CertificateSubject,
    servers: Sequence[str],
    now: dt.datetime,
    *,
    cluster: str = NAME,
    trusted_pem: bytes = b"",
) -> dict[str, Any]:
    """Return a kubeconfig with one cluster, one user and one context, which is the current context.

    The user gets a new key. ``servers`` are ``https://host:6443`` of every master.
    ``trusted_pem`` is the bundle of server CAs, if it differs from ``authority``.
    """
    if not servers:
        raise BadRequest("a kubeconfig needs the address of at least one master")
    key = ca.new_key()
    certificate_pem = certificates.issue(authority, key.public_key(), subject, now)
    identity = files.TlsIdentity(trusted_pem or authority.certificate_pem, certificate_pem, ca.key_to_pem(key))
    return kubeconfig_for_identity(identity, subject.name, servers, cluster)


def kubeconfig_for_identity(
    identity: files.TlsIdentity, user: str, servers: Sequence[str], cluster: str = NAME
) -> dict[str, Any]:
    """Return a kubeconfig like ``document`` for an existing certificate."""
    context = {"cluster": cluster, "user": f"{user}@{cluster}"}
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [
            {
                "name": cluster,
                "cluster": {
                    "server": servers[0],
                    "certificate-authority-data": _base64(identity.ca_pem),
                    "extensions": [{"name": EXTENSION, "extension": {"servers": list(servers)}}],
                },
            }
        ],
        "users": [
            {
                "name": context["user"],
                "user": {
                    "client-certificate-data": _base64(identity.certificate_pem),
                    "client-key-data": _base64(identity.key_pem),
                },
            }
        ],
        "contexts": [{"name": cluster, "context": context}],
        "current-context": cluster,
        "preferences": {},
    }


def with_master_contexts(config: dict[str, Any], masters: Mapping[str, str]) -> dict[str, Any]:
    """Add a context for each master, given by name and URL, because kubectl does not fail over by itself."""
    (cluster,), (context,) = config["clusters"], config["contexts"]
    clusters, contexts = [cluster], [context]
    for master, server in sorted(masters.items()):
        name = f"{cluster['name']}-{master}"
        # A shared list would be written as a YAML alias.
        clusters.append({"name": name, "cluster": {**copy.deepcopy(cluster["cluster"]), "server": server}})
        contexts.append({"name": name, "context": {**context["context"], "cluster": name}})
    return {**config, "clusters": clusters, "contexts": contexts}


def local_servers(settings: MasterSettings) -> list[str]:
    """Return the addresses of this host's master for clients on this host.

    localhost comes first, because it stays the same when the host's address changes.
    """
    master = settings.master
    hosts = ["127.0.0.1"] if master.listen in _ALL_ADDRESSES else []
    return list(dict.fromkeys(server_url(host, master.api_port) for host in (*hosts, master.address)))


def server_url(host: str, port: int) -> str:
    return f"https://{host_port(host, port)}"


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode("ascii")
