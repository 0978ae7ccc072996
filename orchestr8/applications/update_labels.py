"""Read the labels with which Watchtower's users exclude a container from automatic updates. Pure.

As in Docker, a container has the labels of its image unless it sets them itself. A Compose service's labels are the
annotations of its pod.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

_PREFIX = "com.centurylinklabs.watchtower."
_ENABLE, _NO_PULL, _MONITOR_ONLY = LABELS = tuple(_PREFIX + each for each in ("enable", "no-pull", "monitor-only"))

UpdateMode = Literal["release", "monitor", "ignore"]


def update_mode(labels: Mapping[str, str]) -> UpdateMode:
    values = {name: labels.get(name, "").strip().lower() for name in LABELS}
    if values[_ENABLE] in ("false", "f", "0") or values[_NO_PULL] in ("true", "t", "1"):
        return "ignore"
    return "monitor" if values[_MONITOR_ONLY] in ("true", "t", "1") else "release"
