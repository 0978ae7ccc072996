"""Run ``ip``, ``nft``, ``conntrack`` and other network tools. No other module of this package starts processes.

Rules of nft are only listed when somebody else may have changed them. To know that, this reads the number of the last
change of nft rules on the host, which takes some 30 microseconds over netlink, and subtracts the changes of this
process. Source: linux/netfilter/nf_tables.h, NFT_MSG_GETGEN and NFTA_GEN_ID.
"""

from __future__ import annotations

import json
import shlex
import socket
import struct
import subprocess
from typing import Any

import trio

from orchestr8.wakeup import next_tick
from orchestr8.worker.network.base import NetworkFailed
from orchestr8.worker.network.routing_changes import RoutingChanges

AT_ONCE = 4  # a command takes a few milliseconds of one core; more at once would only wait for the kernel's lock
_LISTING_SECONDS = 300.0  # a listing is kept no longer: the kernel does not announce everything, such as lifetimes

# Administrators' tools are in sbin, which not every root shell has in its PATH.
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_ENVIRONMENT = {"PATH": PATH, "LC_ALL": "C"}  # we parse messages, so they must be in English
_PACKAGES = {
    "ip": "iproute2",
    "nft": "nftables",
    "conntrack": "conntrack",
    "nsenter": "util-linux",
    "bridge": "iproute2",
    "wg": "wireguard-tools",
}


class CommandRunner:
    """Run tools, a few at a time, and tell this process's rule changes from those of others."""

    def __init__(self) -> None:
        self._limiter = trio.CapacityLimiter(AT_ONCE)
        self.rule_changes = 0  # the number of successful nft transactions
        self.routing_changes = RoutingChanges()
        self._listings: dict[tuple[str, ...], tuple[tuple[int, float], str]] = {}

    async def run(self, *argv: str, stdin: str = "") -> str:
        """Return the command's standard output.

        Raise NetworkFailed with the tool's own words if it fails or is missing.
        """
        async with self._limiter:
            try:
                done: subprocess.CompletedProcess[bytes] = await trio.run_process(
                    argv, stdin=stdin.encode(), capture_stdout=True, capture_stderr=True, check=False, env=_ENVIRONMENT
                )
            except (FileNotFoundError, PermissionError) as error:
                package = _PACKAGES.get(argv[0], argv[0])
                raise NetworkFailed(f"{argv[0]} is not installed on this node: apt-get install {package}") from error
            except OSError as error:  # no process can be started at the moment
                raise NetworkFailed(f"{argv[0]} cannot be started: {error.strerror}") from error
        if done.returncode != 0:
            message = done.stderr.decode(errors="replace").strip()[:2000]
            raise NetworkFailed(f"`{shlex.join(argv)}` ended with {done.returncode}: {message}")
        self.rule_changes += argv[0] == "nft" and "-f" in argv
        return done.stdout.decode()

    async def ip_json(self, *arguments: str) -> list[dict[str, Any]]:
        """Return the objects that ``ip -j`` prints."""
        return parse_ip_json(await self.run("ip", "-j", *arguments))

    async def ip_listing(self, *arguments: str) -> str:
        """Return what ``ip -j`` prints of links, addresses, routes or rules; as last time if none has changed since."""
        moment = self.routing_changes.count(), next_tick(_LISTING_SECONDS)
        listed_at, text = self._listings.get(arguments, (None, ""))
        if listed_at != moment:
            text = await self.run("ip", "-j", *arguments)
            self._listings[arguments] = moment, text
        return text

    async def nft(self, text: str) -> None:
        """Carry out the commands in one transaction."""
        await self.run("nft", "-f", "-", stdin=text)

    async def list_nft_table(self, family: str, name: str, *options: str) -> str | None:
        """Return the table as nft prints it, or None if there is none."""
        try:
            return await self.run("nft", *options, "list", "table", family, name)
        except NetworkFailed as error:
            if "No such file or directory" in error.message:
                return None
            raise

    def read_generation(self) -> int | None:
        """Return the number of the last rule change on this host, or None if the kernel does not tell it."""
        return ruleset_generation()

    def foreign_rule_changes(self) -> int | None:
        """Return a number that grows with every rule change on this host that did not come from this process.

        Return None if the kernel does not tell it. Changes by the older iptables are not counted.
        """
        generation = self.read_generation()
        return None if generation is None else generation - self.rule_changes

    async def ip(self, *lines: str, go_on: bool = False) -> None:
        """Make several changes with one ``ip -batch``, which stops at the first that fails unless ``go_on`` is set."""
        await self.run("ip", *(["-force"] if go_on else []), "-batch", "-", stdin="".join(f"{li}\n" for li in lines))


def parse_ip_json(text: str) -> list[dict[str, Any]]:
    """Parse the output of ``ip -j``, which prints nothing, or empty objects, for what it has filtered out."""
    objects: list[dict[str, Any]] = [entry for entry in json.loads(text or "[]") if entry]
    return objects


_NETLINK_NETFILTER = 12
_GETGEN = (10 << 8) | 16  # NFNL_SUBSYS_NFTABLES, NFT_MSG_GETGEN
_NEWGEN = (10 << 8) | 15
_REQUEST = 1
_GEN_ID = 1
_HEADER, _FAMILY, _ATTRIBUTE = struct.Struct("=IHHII"), struct.Struct("=BBH"), struct.Struct("=HH")


def ruleset_generation() -> int | None:
    """Return the number of the last rule change on this host, by whomever, or None if the kernel does not tell it."""
    message = _HEADER.pack(_HEADER.size + _FAMILY.size, _GETGEN, _REQUEST, 1, 0) + _FAMILY.pack(0, 0, 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER) as netlink:
        netlink.bind((0, 0))
        netlink.settimeout(1)
        netlink.send(message)
        try:
            return parse_generation(netlink.recv(4096))
        except TimeoutError:
            return None


def parse_generation(answer: bytes) -> int | None:
    """Return the number in the kernel's answer, or None if it holds none."""
    if len(answer) < _HEADER.size or _HEADER.unpack_from(answer)[1] != _NEWGEN:
        return None
    offset = _HEADER.size + _FAMILY.size
    while offset + _ATTRIBUTE.size <= len(answer):
        length, kind = _ATTRIBUTE.unpack_from(answer, offset)
        if kind == _GEN_ID and length == 8:
            return int.from_bytes(answer[offset + 4 : offset + 8], "big")
        offset += max(_ATTRIBUTE.size, (length + 3) & ~3)
    return None
