"""Read the cluster's settings. Pure."""

from __future__ import annotations

from orchestr8.api.cluster.settings import DEFAULTS, NAME, ClusterSettings
from orchestr8.store.view import View


def cluster_settings(view: View) -> ClusterSettings:
    """Return the ClusterSettings singleton, or the defaults if it does not exist."""
    return view.get(ClusterSettings, "", NAME) or DEFAULTS
