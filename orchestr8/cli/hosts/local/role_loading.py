"""Loads the code of a master or worker."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def loading_role() -> Iterator[None]:
    """Import a daemon's modules with the garbage collector disabled and systemd's start timeout extended.

    The modules are never freed, and scanning them takes a tenth of the startup time. On a slow host, the imports alone
    can exceed the start timeout.
    """
    gc.disable()
    try:
        from orchestr8 import config, supervise

        with supervise.extended_start_timeout(config.systemd_environment().notify_socket):
            yield
    finally:
        gc.freeze()
        gc.enable()
