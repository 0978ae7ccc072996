"""Loads the libraries that a daemon rarely needs on their first use, which saves their memory in most clusters.

Modules import these libraries as usual. While a daemon loads its code, ``import yaml`` yields a placeholder, which
imports the library when one of its attributes is read. Using an attribute at module level, as in ``from yaml import
dump`` or in a base class, is correct but loads the library immediately.

Only self-contained libraries are listed. If pip replaces the files under a running daemon, a new version of a library
is still consistent in itself, whereas a new module of orchestr8 may not fit those that are already loaded.
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from types import ModuleType
from typing import Any

RARELY_USED = (
    "asyncio",  # imported by structlog, and never used
    "configparser",
    "email.policy",
    "html",
    "jsonpatch",
    "sqlite3",
    "statistics",
    "tarfile",
    "wsproto",
    "xml.etree.ElementTree",
    "yaml",
    "zoneinfo",
)


class _Placeholder(ModuleType):
    """Stands in for a module. Unlike importlib's LazyLoader, it survives an ``import`` statement and is thread-safe."""

    def __getattr__(self, name: str) -> Any:
        _unregister(self)
        value = getattr(importlib.import_module(self.__name__), name)
        setattr(self, name, value)
        return value


@contextmanager
def deferred_imports(names: Iterable[str] = RARELY_USED) -> Iterator[None]:
    """Give placeholders to the code that imports these modules during the block."""
    placeholders = [_Placeholder(name) for name in names if name not in sys.modules]
    for placeholder in placeholders:
        package, _, name = placeholder.__name__.rpartition(".")
        if package:
            setattr(importlib.import_module(package), name, placeholder)
        sys.modules[placeholder.__name__] = placeholder
    try:
        yield
    finally:
        for placeholder in placeholders:
            _unregister(placeholder)


def _unregister(placeholder: _Placeholder) -> None:
    if sys.modules.get(placeholder.__name__) is placeholder:
        del sys.modules[placeholder.__name__]
