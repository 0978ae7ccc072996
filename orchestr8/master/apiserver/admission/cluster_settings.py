"""Handle POST and DELETE on the ClusterSettings, which always exist, and keep the proxies off the hosts' own ports.

A delete restores the defaults in the same write, because a moment without settings would make nodes reconfigure their
networking. A create only succeeds while the settings are at their defaults, so it never overwrites a user's changes.
"""

from __future__ import annotations

from typing import Any

from orchestr8.api.cluster.network_settings import NetworkSettings
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.settings import DEFAULTS, NAME, ClusterSettings, ClusterSettingsSpec
from orchestr8.api.fields import change, fill
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.reservations import API_SERVICE, host_reservations
from orchestr8.api.network.service import EndpointSlice
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.errors import AlreadyExists
from orchestr8.master.apiserver.admission.context import AdmissionContext, AdmissionRequest
from orchestr8.master.apiserver.admission.preconditions import raise_invalid
from orchestr8.master.controllers.network.overlay_mode import with_status
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds

_PERMANENT_FIELDS = ("key_generation", "pod_cidr_v6", "service_cidr_v6")  # never reset, because they are in use


def reset_settings(settings: ClusterSettings, view: View, context: AdmissionContext) -> ClusterSettings:
    """Return the settings that result from a delete: a new object with the defaults. Encryption stays on."""
    meta = ObjectMeta(name=NAME, uid=context.names.uid(), creation_timestamp=to_seconds(context.now), generation=1)
    reset = ClusterSettings(metadata=meta, spec=_default_spec(settings), status=settings.status)
    return with_status(reset, view.list(Node))


def create_settings(settings: Any, sent: ClusterSettings) -> ClusterSettings:
    """Return the settings that result from a create. Raises AlreadyExists if they were already customised."""
    if settings.spec != _default_spec(settings):
        raise AlreadyExists(f'clustersettings.orchestr8.io "{NAME}" already exists')
    requested = sent.spec.network
    network = fill(requested, **{name: getattr(settings.spec.network, name) for name in _PERMANENT_FIELDS})
    return change(sent, spec=change(sent.spec, network=network))


def check_proxy_ports(request: AdmissionRequest) -> tuple[str, ...]:
    """Raise Invalid for a new port that the proxies could not open, or would take from SSH, a master or a worker."""
    new, view = request.new, request.view
    if not isinstance(new, ClusterSettings) or request.context.is_import:
        return ()
    endpoints = (each.status.daemon_endpoints for each in view.list(Node))
    kubelets = (each.kubelet_endpoint.port for each in endpoints if each and each.kubelet_endpoint)
    reserved = host_reservations(new, (), view.get(EndpointSlice, *API_SERVICE), own_ports=kubelets)
    errors, before = FieldErrors(), (request.old or DEFAULTS).spec.ingress
    for field, port in (("httpPort", new.spec.ingress.http_port), ("httpsPort", new.spec.ingress.https_port)):
        if port and port not in (before.http_port, before.https_port) and reserved.port_problem("TCP", port):
            why = "is the port of SSH, the masters or the workers: choose another one"
            errors.invalid(f"spec.ingress.{field}", port, why)
    raise_invalid(request.target, request.name, tuple(errors.causes))
    return ()


def _default_spec(settings: ClusterSettings) -> ClusterSettingsSpec:
    network = {name: getattr(settings.spec.network, name) for name in _PERMANENT_FIELDS}
    return ClusterSettingsSpec(network=NetworkSettings(**network))
