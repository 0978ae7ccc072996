"""Plan the ``kube-dns`` Service in kube-system, which programs use to find the cluster DNS. Pure.

The Service has no selector or endpoints: each node redirects its IP address to the node's own DNS server. An existing
Service with this name is left unchanged, so users can add a selector or supply their own.

Source: Kubernetes, "Debugging DNS Resolution", "Service ClusterIP allocation".
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.network.dns_service import DNS_SERVICE, dns_service
from orchestr8.api.network.service import Service
from orchestr8.master.state import cluster_settings
from orchestr8.store.plan import Create
from orchestr8.store.view import View

_USUAL_OFFSET = 10  # the conventional address, which manifests expect


def missing_dns_service(view: View, service_cidr: str) -> Iterator[Create]:
    """Yield the Service if it is missing. If the conventional IP is taken, the address controller allocates another."""
    namespace, name = DNS_SERVICE
    if view.get(Service, namespace, name) is not None or view.get(Namespace, "", namespace) is None:
        return
    if cluster_settings.cluster_settings(view).spec.dns.kube_dns_service is False:
        return
    network = ipaddress.IPv4Network(service_cidr)
    usual = network.network_address + _USUAL_OFFSET
    is_free = usual < network.broadcast_address and not any(view.services_holding(str(usual)))
    yield Create(apply_defaults(dns_service(str(usual) if is_free else None)))
