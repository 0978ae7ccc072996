"""Loads the code of a master or worker."""

from __future__ import annotations

import gc
import importlib
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import ModuleType


@contextmanager
def loading_role() -> Iterator[None]:
    """Import a daemon's modules with the garbage collector disabled and systemd's start timeout extended.

    The modules are never freed, and scanning them repeatedly takes a tenth of the startup time. One collection at the
    end frees the megabyte of cycles that importing leaves. On a slow host, the imports alone can exceed the timeout.
    """
    gc.disable()
    try:
        with _deferring("asyncio"):  # structlog imports it for methods that cannot run under trio
            from orchestr8 import config, supervise

        with supervise.extended_start_timeout(config.systemd_environment().notify_socket):
            with _deferring("wsproto"), _deferring("jsonpatch"):  # only exec and JSON patches need them
                yield
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


@contextmanager
def _deferring(name: str) -> Iterator[None]:
    """Let ``import NAME`` in the block bind a stand-in, which imports the module when an attribute is first read."""
    stand_in = ModuleType(name)
    vars(stand_in)["__getattr__"] = lambda attribute: getattr(_import_in_place_of(stand_in), attribute)
    sys.modules.setdefault(name, stand_in)
    try:
        yield
    finally:
        _unregister(stand_in)


def _import_in_place_of(stand_in: ModuleType) -> ModuleType:
    _unregister(stand_in)
    return importlib.import_module(stand_in.__name__)


def _unregister(stand_in: ModuleType) -> None:
    if sys.modules.get(stand_in.__name__) is stand_in:
        del sys.modules[stand_in.__name__]
