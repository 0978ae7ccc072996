"""The ConfigMaps in which the masters record git sources, copies, upgrades and the owners of alert channels."""

from __future__ import annotations

from orchestr8.store.command import Key

CHANNEL_OWNER_PREFIX = "orchestr8-channel-owner-"
CLONE_PREFIX = "orchestr8-clone."
SOURCE_PREFIX = "orchestr8-source."
UPGRADE_KEY = Key("ConfigMap", "kube-system", "orchestr8-upgrade")
UPGRADE_FIELD = "upgrade.json"
