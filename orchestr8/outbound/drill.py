"""The record that makes this host a drill, and the guard that keeps a drill's master from connecting to other hosts.

`master init --drill` writes the record before the state, and both daemons read it before they start anything.
"""

from __future__ import annotations

import datetime as dt
import errno
import socket
import sys
from collections.abc import Sequence
from typing import Any

import msgspec

from orchestr8 import config
from orchestr8.errors import ConfigError
from orchestr8.util.addresses import parse_address, parse_network

DRILL_FILE = "drill.json"


class DrillHost(msgspec.Struct, frozen=True, kw_only=True):
    """``own_networks`` are this host's address, and the ranges of its pods and Services.

    ``production`` lists addresses, and ranges as FIRST-LAST. The host's programs may use ``target_ports`` at the
    ``target_addresses``, and ``open_ports`` at any address that is not production's. ``untested`` says why each
    workload does not run, by its description.
    """

    source: str
    started_at: dt.datetime
    state_at: dt.datetime
    own_networks: tuple[str, ...]
    production: tuple[str, ...]
    target_addresses: tuple[str, ...]
    target_ports: tuple[int, ...]
    open_ports: tuple[int, ...]
    untested: dict[str, str] = {}


def load_drill() -> DrillHost | None:
    """Return None unless this host runs a drill. Raises ConfigError, so that no daemon starts without its guards."""
    path = config.CONFIG_DIR / DRILL_FILE
    try:
        return msgspec.json.decode(path.read_bytes(), type=DrillHost)
    except FileNotFoundError:
        return None
    except (OSError, msgspec.MsgspecError) as error:
        raise ConfigError(
            f"this host runs a drill, but {path} cannot be read ({error}): run `orchestr8 uninstall --all --force`"
        ) from error


def is_own_address(host: str, own_networks: Sequence[str]) -> bool:
    try:
        address = parse_address(host)
    except ValueError:
        return False
    address = getattr(address, "ipv4_mapped", None) or address
    return address.is_loopback or any(address in parse_network(each) for each in own_networks)


def refuse_outbound_connections(own_networks: Sequence[str]) -> None:
    """Make every TCP connection from this process to another host fail, for the rest of its life.

    The firewall must let restic reach a target whose addresses change, and treats it like its parent. An audit
    hook (PEP 578) sees each socket of this process, whichever feature or library opens it, and none of restic's.
    """

    def check(event: str, arguments: tuple[Any, ...]) -> None:
        if event != "socket.connect":
            return
        sock, address = arguments
        is_tcp = sock.family in (socket.AF_INET, socket.AF_INET6) and sock.type == socket.SOCK_STREAM
        if is_tcp and not is_own_address(address[0], own_networks):
            raise OSError(errno.ENETUNREACH, "a drill connects to no other host")

    sys.addaudithook(check)
