"""Describes what a build waits for. Pure.

Everyone who can read the build's namespace sees the text, so it never names another namespace or its pods.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence

from orchestr8 import limits
from orchestr8.api.images.builds import NAMESPACE_BUSY, NODE_BUSY, PREVIEWS_BUSY
from orchestr8.util.build_queue import QueuedBuild, WaitReason

CONDITION_REASONS = {
    WaitReason.OWN_NAMESPACE: NAMESPACE_BUSY,
    WaitReason.SIBLING_PREVIEWS: PREVIEWS_BUSY,
    WaitReason.ALL_PREVIEWS: PREVIEWS_BUSY,
    WaitReason.FULL: NODE_BUSY,
    WaitReason.HEAD_START: NODE_BUSY,
}


def describe_wait(reason: WaitReason, blockers: Sequence[QueuedBuild], started_at: dt.datetime) -> str:
    """Return the words that follow "waiting for". ``started_at`` is the start of the first blocker."""
    first, count, since = blockers[0], len(blockers), f"running since {started_at:%H:%M:%S} UTC"
    match reason:
        case WaitReason.OWN_NAMESPACE:
            return f"this namespace's build in pod {first.name} ({since}). To cancel that build, delete its pod"
        case WaitReason.HEAD_START:
            owner = "a preview" if first.preview_of else "another namespace"
            return f"the build of {owner} ({since}). This wait is limited to {limits.BUILD_HEAD_START_SECONDS} s"
        case WaitReason.SIBLING_PREVIEWS:
            owners = "other previews of the same namespace"
        case WaitReason.ALL_PREVIEWS:
            owners = "other previews"
        case WaitReason.FULL:
            owners = "other namespaces"
    return f"one of {count} builds of {owners} (the oldest is {since}). A node runs at most {count} of those at once"
