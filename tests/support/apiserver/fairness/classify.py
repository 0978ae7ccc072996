"""A sample path and identity for tests of request classification."""

from __future__ import annotations

from orchestr8.master.access.identity import Identity

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
ROBOT = Identity("system:serviceaccount:default:robot", ("system:serviceaccounts",))
