"""ClusterSettings: the operator's cluster-wide settings, in a single object named ``cluster``.

The masters create the object at startup, and unset fields use their defaults. It is sent to every node and each master
reads it from the store, so no file has to be kept in sync across hosts. Settings that a host needs before it can reach
the cluster (addresses, directories) are in its own configuration file instead (config.py).
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import Annotated, Any

from orchestr8.api.cluster.api_settings import ApiSettings, ApiStatus, check_api
from orchestr8.api.cluster.authentication_settings import AuthenticationSettings
from orchestr8.api.cluster.authentication_validation import check_authentication
from orchestr8.api.cluster.dns_settings import DnsSettings, check_dns
from orchestr8.api.cluster.gateway_settings import GatewaySettings
from orchestr8.api.cluster.image_settings import ImageSettings, RegistrySettings, check_images, check_registries
from orchestr8.api.cluster.ingress_settings import HTTP_PORT, HTTPS_PORT, IngressSettings, check_ingress_settings
from orchestr8.api.cluster.maintenance_settings import MaintenanceSettings, check_maintenance
from orchestr8.api.cluster.network_settings import (
    DEFAULT_VXLAN_PORT,
    DEFAULT_WIREGUARD_PORT,
    NetworkSettings,
    NetworkStatus,
    check_network,
    check_network_update,
    check_overlay_crosses_nat,
)
from orchestr8.api.cluster.node_settings import (
    DEFAULT_BUSY_LEASE,
    DEFAULT_DELETED_LOG_BUDGET,
    DEFAULT_DELETED_LOG_RETENTION,
    DEFAULT_EVICTION_HARD,
    DEFAULT_LEASE,
    NodeSettings,
    check_node_settings,
)
from orchestr8.api.cluster.release_settings import ReleaseSettings, check_releases
from orchestr8.api.cluster.security_settings import KUBERNETES, SecuritySettings, check_security
from orchestr8.api.cluster.store_settings import StoreSettings, check_store
from orchestr8.api.fields import ApiStruct, about, always, empty
from orchestr8.api.machinery.kind import STATUS, Conversion, Kind
from orchestr8.api.machinery.shape import fields_of
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.network.load_balancer import LoadBalancerSettings, check_pools
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.well_known import GROUP

NAME = "cluster"


class ClusterSettingsSpec(ApiStruct, frozen=True, kw_only=True):
    """ClusterSettingsSpec holds the desired settings, grouped by area."""

    nodes: Annotated[NodeSettings, about("Thresholds, reserves and limits of every node.")] = NodeSettings()
    network: Annotated[NetworkSettings, about("Overlay network between nodes.")] = NetworkSettings()
    load_balancer: Annotated[LoadBalancerSettings, about("Addresses for Services of type LoadBalancer.")] = (
        LoadBalancerSettings()
    )
    dns: Annotated[DnsSettings, about("DNS servers for names outside the cluster.")] = DnsSettings()
    registries: Annotated[
        tuple[RegistrySettings, ...], about("Registry mirrors, CA certificates and credentials.", merge_key="prefix")
    ] = ()
    images: Annotated[ImageSettings, about("Image pulls and removal of unused images.")] = ImageSettings()
    ingress: Annotated[IngressSettings, about("Whether, where and how Ingresses are served.")] = IngressSettings()
    gateway: Annotated[GatewaySettings, about("Whether and where Gateway API is served.")] = GatewaySettings()
    security: Annotated[SecuritySettings, about("Security settings of the cluster.")] = SecuritySettings()
    releases: Annotated[ReleaseSettings, about("Download location of orchestr8 versions.")] = ReleaseSettings()
    store: Annotated[StoreSettings, about("Share of the store that a namespace may use.")] = StoreSettings()
    api: Annotated[ApiSettings, about("Names and floating address of the API and the dashboard.")] = ApiSettings()
    authentication: Annotated[AuthenticationSettings, about("Single sign-on with OpenID Connect providers.")] = (
        AuthenticationSettings()
    )
    maintenance: Annotated[MaintenanceSettings, about("When hosts are rebooted after updates.")] = MaintenanceSettings()


class ClusterSettingsStatus(ApiStruct, frozen=True, kw_only=True):
    """ClusterSettingsStatus describes what the masters have decided based on the nodes' reports."""

    network: Annotated[NetworkStatus, about("Overlay network currently in use.")] = NetworkStatus()
    api: Annotated[ApiStatus, about("Current location of the API's floating address.")] = ApiStatus()
    pod_ranges: Annotated[
        tuple[str, ...],
        about("Pod CIDRs that were ever assigned: released ranges (oldest first), then ranges in use."),
    ] = ()


class ClusterSettings(Object, frozen=True, kw_only=True):
    """ClusterSettings holds the settings of the whole cluster. There is one object, named cluster."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("ClusterSettings")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[ClusterSettingsSpec, about("Desired state.")] = empty(ClusterSettingsSpec)
    status: Annotated[ClusterSettingsStatus, about("Observed state. Set by the system, not by users.")] = empty(
        ClusterSettingsStatus
    )


DEFAULTS = ClusterSettings(metadata=ObjectMeta(name=NAME))
# Defaults for fields that are None or empty in the model. Other such fields have no default and are shown only if set.
_IMPLICIT_DEFAULTS: dict[str, dict[str, Any]] = {
    "nodes": {
        "evictionHard": DEFAULT_EVICTION_HARD,
        "evictionMaxPodGracePeriod": 30,
        "containerLogMaxSize": "10Mi",
        "containerLogMaxFiles": 10,
        "deletedPodLogRetention": DEFAULT_DELETED_LOG_RETENTION,
        "deletedPodLogBudget": DEFAULT_DELETED_LOG_BUDGET,
        "shutdownGracePeriod": "30s",
        "shutdownGracePeriodCriticalPods": "10s",
        "leaseDuration": DEFAULT_LEASE,
        "busyLeaseDuration": DEFAULT_BUSY_LEASE,
        "volumeTrashRetention": "168h",
    },
    "network": {
        "overlay": "auto",
        "encrypt": "preferred",
        "wireguardPort": DEFAULT_WIREGUARD_PORT,
        "vxlanPort": DEFAULT_VXLAN_PORT,
        "keyGeneration": 0,
    },
    "ingress": {"enabled": False, "httpPort": HTTP_PORT, "httpsPort": HTTPS_PORT},
    "gateway": {"enabled": False},
    "security": {"defaults": KUBERNETES, "automountServiceAccountToken": True, "encryptionKeyGeneration": 1},
}


def with_defaults(value: Mapping[str, Any]) -> dict[str, Any]:
    """Return the stored settings as clients see them, with all defaults filled in."""
    return {**value, "spec": _merge_defaults(value.get("spec") or {}, defaults())}


def without_defaults(value: Mapping[str, Any]) -> dict[str, Any]:
    """Return a client's settings as they are stored, without the values that equal their defaults."""
    spec = value.get("spec")
    return {**value, "spec": _remove_defaults(spec, defaults())} if isinstance(spec, dict) else dict(value)


@cache
def defaults() -> dict[str, Any]:
    """Return the JSON of the default spec."""
    return _merge_defaults(_IMPLICIT_DEFAULTS, _values_of(ClusterSettingsSpec()))


def _values_of(struct: ApiStruct) -> dict[str, Any]:
    values = {name: getattr(struct, field.attribute) for name, field in fields_of(type(struct)).items()}
    return {
        name: _values_of(item)
        if isinstance(item, ApiStruct)
        else []
        if item == ()
        else item  # no setting has a non-empty list as its default yet
        for name, item in values.items()
        if item is not None
    }


def _merge_defaults(value: Mapping[str, Any], unset: Mapping[str, Any]) -> dict[str, Any]:
    """Return ``value`` with the omitted defaults filled in, in field order."""
    filled = dict(unset)
    for name, item in value.items():
        default = unset.get(name)
        if isinstance(item, Mapping) and isinstance(default, Mapping):
            filled[name] = _merge_defaults(item, default)
        elif item is not None:
            filled[name] = item
    return filled


def _remove_defaults(value: Mapping[str, Any], unset: Mapping[str, Any]) -> dict[str, Any]:
    stripped = {}
    for name, item in value.items():
        default = unset.get(name)
        if isinstance(item, dict) and isinstance(default, Mapping):
            item = _remove_defaults(item, default)
            if item:
                stripped[name] = item
        elif item != default or name not in unset or type(item) is not type(default):
            stripped[name] = item
    return stripped


def check_settings(errors: FieldErrors, settings: ClusterSettings) -> None:
    if settings.metadata.name != NAME:
        errors.invalid(
            "metadata.name", settings.metadata.name, f'there can only be one ClusterSettings object, named "{NAME}"'
        )
    check_node_settings(errors, settings.spec.nodes, "spec.nodes")
    check_pools(errors, settings.spec.load_balancer, "spec.loadBalancer")
    check_network(errors, settings.spec.network, "spec.network")
    _check_overlay_ports(errors, settings.spec.network)
    check_dns(errors, settings.spec.dns, "spec.dns")
    check_registries(errors, settings.spec.registries)
    check_images(errors, settings.spec.images)
    check_ingress_settings(errors, settings.spec.ingress, "spec.ingress")
    check_security(errors, settings.spec.security, "spec.security")
    check_releases(errors, settings.spec.releases)
    check_store(errors, settings.spec.store)
    check_maintenance(errors, settings.spec.maintenance)
    check_api(errors, settings.spec.api)
    check_authentication(errors, settings.spec.authentication, "spec.authentication")


def _check_overlay_ports(errors: FieldErrors, network: NetworkSettings) -> None:
    """Nodes use both overlays while they change from one to the other."""
    wireguard, vxlan = network.wireguard_port or DEFAULT_WIREGUARD_PORT, network.vxlan_port or DEFAULT_VXLAN_PORT
    if vxlan in (wireguard, wireguard + 1):
        field, port = ("vxlanPort", vxlan) if network.vxlan_port else ("wireguardPort", wireguard)
        why = f"must not give VXLAN's port {vxlan} to WireGuard too, which uses {wireguard} and {wireguard + 1}"
        errors.invalid(f"spec.network.{field}", port, why)


def check_settings_update(errors: FieldErrors, old: ClusterSettings, new: ClusterSettings) -> None:
    check_network_update(errors, old.spec.network, new.spec.network, "spec.network")
    check_overlay_crosses_nat(errors, old.spec.network, new.spec.network, old.status.network)
    before, after = (each.spec.security.encryption_key_generation or 0 for each in (old, new))
    if before > after:
        errors.forbidden(
            "spec.security.encryptionKeyGeneration", f"cannot be decreased: to rotate the keys, set it to {before + 1}"
        )


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=ClusterSettings,
        plural="clustersettings",
        singular="clustersettings",
        namespaced=False,
        subresources=(STATUS,),
        generation=True,
        conversion=Conversion(with_defaults, without_defaults, same_version=True),
        validate=check_settings,
        validate_update=check_settings_update,
    ),
)
