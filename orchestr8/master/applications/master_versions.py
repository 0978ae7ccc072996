"""Refuse a release that needs a feature which a master of the previous version lacks."""

from __future__ import annotations

from orchestr8.api.cluster.upgrade_gate import Feature, require_upgraded
from orchestr8.master.apiserver.deps import FeatureDeps


async def require_masters(deps: FeatureDeps, *features: Feature) -> None:
    """Raise Conflict unless all masters have the features, because any of them may become the leader."""
    for feature in features:
        masters = (await deps.masters.describe())["masters"]
        require_upgraded(feature, {each["name"]: each.get("version") or "" for each in masters})
