"""How an application asks to sleep, and how its Deployments record that they do. See design/sleep.md.

Sleep is a condition in a Deployment's status, so no export, copy, history or GitOps tool takes it for an edit. The
command line imports this module, which therefore loads no models.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from orchestr8.api.machinery import durations

SLEEP_AFTER = "orchestr8.io/sleep-after"  # on an application's workloads: a duration, or "0" for never
NEEDED_BY_SITE = "orchestr8.io/needed-by-site"  # "true" on each Compose service that the site's service depends on
PREVIEW_SLEEP_AFTER = "15m"
SECONDS_MIN, _SECONDS_MAX = 5, 365 * 86_400

SLEEPING = "Sleeping"  # the type of the condition
AWAKE, WAKING, CANNOT_SLEEP = "Awake", "Waking", "CannotSleep"  # its reasons while it is False
STOPPING, ASLEEP, WAKE_QUEUED = REASONS_WITHOUT_PODS = "Stopping", "Asleep", "WakeQueued"


def sleep_seconds(text: str) -> float:
    """Return the idle time of a value of SLEEP_AFTER, where 0 means never. Raises ValueError."""
    days = re.fullmatch(r"([0-9]{1,4})d", text)
    try:
        seconds = int(days[1]) * 86_400 if days else durations.parse_seconds(text)
    except ValueError:
        seconds = -1
    if seconds and not SECONDS_MIN <= seconds <= _SECONDS_MAX:
        raise ValueError(f"must be a time from {SECONDS_MIN}s to 365d, such as 15m, or 0 for never")
    return seconds


def document_sleep_reason(document: Mapping[str, Any]) -> str:
    """Return the reason of the condition in a plain JSON document, or ""."""
    conditions = (document.get("status") or {}).get("conditions") or ()
    return next((str(each.get("reason")) for each in conditions if each.get("type") == SLEEPING), "")
