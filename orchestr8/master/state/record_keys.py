"""Names of the ConfigMaps in which the leader records git sources and upgrades."""

from __future__ import annotations

from orchestr8.store.command import Key

SOURCE_PREFIX = "orchestr8-source."
UPGRADE_KEY = Key("ConfigMap", "kube-system", "orchestr8-upgrade")
