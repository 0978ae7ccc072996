"""Service, Endpoints and EndpointSlice. Source: the Kubernetes API reference, "Service Resources"."""

from __future__ import annotations

from typing import Annotated, ClassVar

from orchestr8.api.fields import ApiStruct, Int32, IntOrString, about, always, empty
from orchestr8.api.meta import Condition, Object, ObjectMeta, ObjectReference

SERVICE_NAME = "kubernetes.io/service-name"  # label that links an EndpointSlice to its Service

HEADLESS = "None"  # the clusterIP of a Service without an address


class ClientIPConfig(ApiStruct, frozen=True, kw_only=True):
    """ClientIPConfig sets how long session affinity lasts."""

    timeout_seconds: Annotated[
        Int32 | None, about("Seconds for which a client sticks to one pod. Defaults to 10800.", zero_matters=True)
    ] = None


class SessionAffinityConfig(ApiStruct, frozen=True, kw_only=True):
    """SessionAffinityConfig holds the settings of session affinity."""

    client_ip: Annotated[ClientIPConfig | None, about("Settings for affinity by client IP address.")] = None


class ServicePort(ApiStruct, frozen=True, kw_only=True):
    """A ServicePort is a port of a Service and the pod port that it forwards to."""

    app_protocol: Annotated[
        str | None, about("Application protocol, such as kubernetes.io/h2c.", zero_matters=True)
    ] = None
    name: Annotated[str | None, about("Name of the port. Required if there are several ports.")] = None
    node_port: Annotated[Int32 | None, about("Port on every node that forwards to this port.")] = None
    port: Annotated[Int32, about("Port of the Service.")] = always(0)
    protocol: Annotated[str | None, about("TCP, UDP or SCTP.", default="TCP")] = None
    target_port: Annotated[
        IntOrString | None, about("Number or name of the pods' port. Defaults to the value of port.")
    ] = None


class PortStatus(ApiStruct, frozen=True, kw_only=True):
    """PortStatus describes the state of one port of a load balancer."""

    error: Annotated[str | None, about("Error that occurred on this port.")] = None
    port: Annotated[Int32, about("Port number.")] = always(0)
    protocol: Annotated[str, about("TCP, UDP or SCTP.")] = always("")


class LoadBalancerIngress(ApiStruct, frozen=True, kw_only=True):
    """A LoadBalancerIngress is an address of a load balancer."""

    hostname: Annotated[str | None, about("Host name.")] = None
    ip: Annotated[str | None, about("IP address.")] = None
    ip_mode: Annotated[str | None, about("How the load balancer delivers traffic: VIP or Proxy.")] = None
    ports: Annotated[tuple[PortStatus, ...], about("Status of each port.")] = ()


class LoadBalancerStatus(ApiStruct, frozen=True, kw_only=True):
    """LoadBalancerStatus lists the addresses at which a load balancer can be reached."""

    ingress: Annotated[tuple[LoadBalancerIngress, ...], about("Addresses of the load balancer.")] = ()


class ServiceSpec(ApiStruct, frozen=True, kw_only=True):
    """ServiceSpec describes the desired state of a Service."""

    allocate_load_balancer_node_ports: Annotated[
        bool | None, about("Whether to allocate node ports for a load balancer.", zero_matters=True)
    ] = None
    cluster_ip: Annotated[str | None, about("IP address inside the cluster, or None for a headless Service.")] = None
    cluster_ips: Annotated[tuple[str, ...], about("IP addresses inside the cluster, one per IP family.")] = ()
    external_ips: Annotated[tuple[str, ...], about("Additional IP addresses at which the Service is reached.")] = ()
    external_name: Annotated[str | None, about("DNS name that an ExternalName Service is an alias for.")] = None
    external_traffic_policy: Annotated[
        str | None, about("Cluster, or Local to keep external traffic on the node that receives it.")
    ] = None
    health_check_node_port: Annotated[
        Int32 | None, about("Node port on which load balancers check the health of nodes.")
    ] = None
    internal_traffic_policy: Annotated[
        str | None, about("Cluster, or Local to keep internal traffic on the node that sends it.", zero_matters=True)
    ] = None
    ip_families: Annotated[tuple[str, ...], about("IPv4 and IPv6, in order of preference.")] = ()
    ip_family_policy: Annotated[
        str | None, about("SingleStack, PreferDualStack or RequireDualStack.", zero_matters=True)
    ] = None
    load_balancer_class: Annotated[str | None, about("Load balancer implementation to use.", zero_matters=True)] = None
    load_balancer_ip: Annotated[str | None, about("Requested IP address of the load balancer.")] = None
    load_balancer_source_ranges: Annotated[tuple[str, ...], about("Client CIDRs that may use the load balancer.")] = ()
    ports: Annotated[
        tuple[ServicePort, ...], about("Ports of the Service.", merge_key="port", map_keys=("port", "protocol"))
    ] = ()
    publish_not_ready_addresses: Annotated[bool | None, about("Whether to publish pods that are not ready.")] = None
    selector: Annotated[dict[str, str], about("Labels of the pods behind the Service.", atomic=True)] = {}
    session_affinity: Annotated[str | None, about("None, or ClientIP to send each client to the same pod.")] = None
    session_affinity_config: Annotated[SessionAffinityConfig | None, about("Settings of session affinity.")] = None
    traffic_distribution: Annotated[str | None, about("Which endpoints are preferred.", zero_matters=True)] = None
    type: Annotated[str | None, about("ClusterIP, NodePort, LoadBalancer or ExternalName.")] = None

    @property
    def is_headless(self) -> bool:
        """Return whether the Service has no cluster IP, so that its name resolves to the pods directly."""
        return self.cluster_ip == HEADLESS

    @property
    def held_cluster_ips(self) -> tuple[str, ...]:
        """Return the cluster IPs that this Service holds. An ExternalName Service's are unvalidated, so ignore them."""
        if self.type == "ExternalName":
            return ()
        return tuple(dict.fromkeys(ip for ip in (self.cluster_ip, *self.cluster_ips) if ip and ip != HEADLESS))

    @property
    def held_node_ports(self) -> tuple[tuple[int, str], ...]:
        """Return the number and protocol of each node port, including the health check port."""
        ports = tuple((port.node_port, port.protocol or "TCP") for port in self.ports if port.node_port)
        return ((self.health_check_node_port, "TCP"), *ports) if self.health_check_node_port else ports

    @property
    def needs_health_check_port(self) -> bool:
        """Return whether external load balancers must check nodes for endpoints, because traffic stays local."""
        return self.type == "LoadBalancer" and self.external_traffic_policy == "Local"


class ServiceStatus(ApiStruct, frozen=True, kw_only=True):
    """ServiceStatus describes the observed state of a Service."""

    conditions: Annotated[tuple[Condition, ...], about("Current conditions, one per type.", merge_key="type")] = ()
    load_balancer: Annotated[LoadBalancerStatus, about("State of the load balancer.")] = empty(LoadBalancerStatus)


class Service(Object, frozen=True, kw_only=True):
    """A Service gives a changing set of pods one stable address."""

    api_version: str = always("v1")
    kind: str = always("Service")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[ServiceSpec, about("Desired state.")] = empty(ServiceSpec)
    status: Annotated[ServiceStatus, about("Observed state. Set by the system, not by users.")] = empty(ServiceStatus)


class EndpointAddress(ApiStruct, frozen=True, kw_only=True):
    """An EndpointAddress is an address behind a Service."""

    ATOMIC: ClassVar[bool] = True

    hostname: Annotated[str | None, about("Host name.")] = None
    ip: Annotated[str, about("IP address.")] = always("")
    node_name: Annotated[str | None, about("Node that hosts the endpoint.", zero_matters=True)] = None
    target_ref: Annotated[ObjectReference | None, about("Object behind the address, usually a pod.")] = None


class EndpointPort(ApiStruct, frozen=True, kw_only=True):
    """An EndpointPort is a port behind a Service."""

    ATOMIC: ClassVar[bool] = True

    app_protocol: Annotated[
        str | None, about("Application protocol, such as kubernetes.io/h2c.", zero_matters=True)
    ] = None
    name: Annotated[str | None, about("Name of the port.")] = None
    port: Annotated[Int32, about("Port number.")] = always(0)
    protocol: Annotated[str | None, about("TCP, UDP or SCTP.")] = None


class EndpointSubset(ApiStruct, frozen=True, kw_only=True):
    """An EndpointSubset is a group of addresses that have the same ports."""

    addresses: Annotated[tuple[EndpointAddress, ...], about("Addresses that are ready for traffic.")] = ()
    not_ready_addresses: Annotated[tuple[EndpointAddress, ...], about("Addresses of pods that are not ready.")] = ()
    ports: Annotated[tuple[EndpointPort, ...], about("Ports of the endpoints.")] = ()


class Endpoints(Object, frozen=True, kw_only=True):
    """Endpoints lists all addresses behind a Service. EndpointSlices are the newer form."""

    api_version: str = always("v1")
    kind: str = always("Endpoints")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    subsets: Annotated[tuple[EndpointSubset, ...], about("Addresses, grouped by their ports.")] = ()


class ForNode(ApiStruct, frozen=True, kw_only=True):
    """A ForNode names a node that should use an endpoint."""

    name: Annotated[str, about("Name of the node.")] = always("")


class ForZone(ApiStruct, frozen=True, kw_only=True):
    """A ForZone names a zone that should use an endpoint."""

    name: Annotated[str, about("Name of the zone.")] = always("")


class EndpointHints(ApiStruct, frozen=True, kw_only=True):
    """EndpointHints lists the nodes and zones that should use an endpoint."""

    for_nodes: Annotated[tuple[ForNode, ...], about("Nodes that should use the endpoint.")] = ()
    for_zones: Annotated[tuple[ForZone, ...], about("Zones that should use the endpoint.")] = ()


class EndpointConditions(ApiStruct, frozen=True, kw_only=True):
    """EndpointConditions describes the state of an endpoint."""

    ready: Annotated[bool | None, about("Whether the endpoint is ready to receive traffic.", zero_matters=True)] = None
    serving: Annotated[
        bool | None, about("Like ready, but can remain true while the endpoint is terminating.", zero_matters=True)
    ] = None
    terminating: Annotated[bool | None, about("Whether the endpoint is terminating.", zero_matters=True)] = None


class Endpoint(ApiStruct, frozen=True, kw_only=True):
    """An Endpoint is one backend of a Service, usually a pod."""

    addresses: Annotated[
        tuple[str, ...], about("Addresses of the endpoint. Only the first is used.", list_type="set")
    ] = always(())
    conditions: Annotated[EndpointConditions, about("State of the endpoint.")] = empty(EndpointConditions)
    deprecated_topology: Annotated[dict[str, str], about("No longer used.")] = {}
    hints: Annotated[EndpointHints | None, about("Nodes and zones that should use the endpoint.")] = None
    hostname: Annotated[str | None, about("Host name.", zero_matters=True)] = None
    node_name: Annotated[str | None, about("Node that hosts the endpoint.", zero_matters=True)] = None
    target_ref: Annotated[ObjectReference | None, about("Object behind the address, usually a pod.")] = None
    zone: Annotated[str | None, about("Zone of the node.", zero_matters=True)] = None

    @property
    def is_ready(self) -> bool:
        """Return whether the endpoint receives traffic. An endpoint without the condition counts as ready."""
        return self.conditions.ready is not False


class SliceEndpointPort(ApiStruct, frozen=True, kw_only=True):
    """An EndpointPort is a port of the endpoints of an EndpointSlice."""

    ATOMIC: ClassVar[bool] = True

    app_protocol: Annotated[
        str | None, about("Application protocol, such as kubernetes.io/h2c.", zero_matters=True)
    ] = None
    name: Annotated[str | None, about("Name of the port.", zero_matters=True)] = None
    port: Annotated[Int32 | None, about("Port number.", zero_matters=True)] = None
    protocol: Annotated[str | None, about("TCP, UDP or SCTP.", zero_matters=True)] = None

    @property
    def number(self) -> int:
        """Return the target port, or 0 if it is unset or out of range. The API accepts any number."""
        return self.port if self.port is not None and 0 < self.port <= 65_535 else 0


class EndpointSlice(Object, frozen=True, kw_only=True):
    """An EndpointSlice lists some of the endpoints of a Service."""

    api_version: str = always("discovery.k8s.io/v1")
    kind: str = always("EndpointSlice")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    address_type: Annotated[str, about("IPv4, IPv6 or FQDN.")] = always("")
    endpoints: Annotated[tuple[Endpoint, ...], about("Endpoints in this slice.")] = always(())
    ports: Annotated[tuple[SliceEndpointPort, ...], about("Ports of the endpoints.")] = ()
