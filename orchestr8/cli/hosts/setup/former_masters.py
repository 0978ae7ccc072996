"""Checks that the masters which a recovery or a restore is about to replace are really gone."""

from __future__ import annotations

import socket
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor

_PROBE_SECONDS = 2.0


def reachable_masters(addresses: Mapping[str, str]) -> list[str]:
    """Return the names of the masters whose port accepts a connection."""

    def accepts_connection(address: str) -> bool:
        host, _, port = address.rpartition(":")
        try:
            socket.create_connection((host.strip("[]"), int(port)), timeout=_PROBE_SECONDS).close()
        except OSError:
            return False
        return True

    with ThreadPoolExecutor(max_workers=8) as pool:
        return [
            name
            for name, is_reachable in zip(addresses, pool.map(accepts_connection, addresses.values()), strict=True)
            if is_reachable
        ]
