"""The ConfigMaps in which the masters record git sources, copies, upgrades, logouts and alerts."""

from __future__ import annotations

from orchestr8.store.command import Key

CHANNEL_OWNER_PREFIX = "orchestr8-channel-owner-"
CLONE_PREFIX = "orchestr8-clone."
LOGOUTS = Key("ConfigMap", "kube-system", "orchestr8-logouts")
NOTIFIED_PREFIX = "orchestr8-notified-"
SOURCE_PREFIX = "orchestr8-source."
UPGRADE_KEY = Key("ConfigMap", "kube-system", "orchestr8-upgrade")
UPGRADE_FIELD = "upgrade.json"
