"""The ``kube-dns`` Service in kube-system, which the masters store and each node serves itself."""

from __future__ import annotations

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.service import Service, ServicePort, ServiceSpec

DNS_SERVICE = ("kube-system", "kube-dns")
_PORT = 53


def dns_service(address: str | None) -> Service:
    """Return the Service with this cluster IP."""
    namespace, name = DNS_SERVICE
    ports = (ServicePort(name="dns", port=_PORT, protocol="UDP"), ServicePort(name="dns-tcp", port=_PORT))
    return Service(
        metadata=ObjectMeta(name=name, namespace=namespace, labels={"k8s-app": name}),
        spec=ServiceSpec(cluster_ip=address, cluster_ips=(address,) if address else (), ports=ports),
    )
