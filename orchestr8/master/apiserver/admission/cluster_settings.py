"""Handle POST and DELETE on the ClusterSettings, which always exist.

A delete restores the defaults in the same write, because a moment without settings would make nodes reconfigure their
networking. A create only succeeds while the settings are at their defaults, so it never overwrites a user's changes.
"""

from __future__ import annotations

from typing import Any

from orchestr8.api.cluster.network_settings import NetworkSettings
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.settings import NAME, ClusterSettings, ClusterSettingsSpec
from orchestr8.api.fields import change, fill
from orchestr8.api.meta import ObjectMeta
from orchestr8.errors import AlreadyExists
from orchestr8.master.apiserver.admission.context import AdmissionContext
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


def _default_spec(settings: ClusterSettings) -> ClusterSettingsSpec:
    network = {name: getattr(settings.spec.network, name) for name in _PERMANENT_FIELDS}
    return ClusterSettingsSpec(network=NetworkSettings(**network))
