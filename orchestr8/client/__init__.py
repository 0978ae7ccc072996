"""A Python client for orchestr8 clusters, for asyncio and trio. See docs/reference/python-client.md.

    from orchestr8.client import Pod, open_client

    async with open_client() as client:
        for pod in await client.list(Pod, "default"):
            print(pod.metadata.name)

Every API kind, and every nested type such as PodSpec, can be imported from here. Names are loaded lazily, because the
command line uses small modules of this package and must start without importing anyio or the API models.
"""

from __future__ import annotations

import sys
from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from orchestr8.api.core.configuration import ConfigMap, Secret
    from orchestr8.api.meta import LabelSelector, ObjectMeta
    from orchestr8.api.pods.pod import Container, Pod, PodSpec
    from orchestr8.client.access import Access
    from orchestr8.client.session import Client, Watch, open_client

__all__ = [
    "Access",
    "Client",
    "ConfigMap",
    "Container",
    "LabelSelector",
    "ObjectMeta",
    "Pod",
    "PodSpec",
    "Secret",
    "Watch",
    "open_client",
]

_MODULES = {"Access": "access", "Client": "session", "Watch": "session", "open_client": "session"}


def __getattr__(name: str) -> Any:
    if name in _MODULES:
        return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
    if name[:1].isupper():
        from orchestr8.api import kinds
        from orchestr8.api.fields import ApiStruct
        from orchestr8.api.meta import Object

        for cls in (Object, *(kind.cls for kind in kinds.KINDS)):  # a kind's module also has the classes of its fields
            candidate = getattr(sys.modules[cls.__module__], name, None)
            if isinstance(candidate, type) and issubclass(candidate, ApiStruct):
                return candidate
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
