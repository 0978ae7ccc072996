"""The network segment that connects a lab's hosts: a bridge in its own namespace, without an uplink."""

from __future__ import annotations

import ipaddress
import subprocess
from collections import Counter

PREFIX = "10.77.0"
_BRIDGE_IP = f"{PREFIX}.1"


class LabFailed(Exception):
    """A command that sets up the lab failed. The message contains its output."""


class Segment:
    """A bridge in the namespace ``netns``. Ports are renamed at each boot, as the kernel removes links late."""

    def __init__(self, lab_id: str) -> None:
        self.netns = f"o8lab-{lab_id}-net"
        self._boots: Counter[str] = Counter()

    def make(self) -> None:
        run("ip", "netns", "add", self.netns)
        # Give the bridge a fixed MAC address. Otherwise it takes the lowest of its ports' addresses and changes it when
        # that host powers off, which the other hosts notice only after an ARP timeout.
        bridge = (
            f"link add br0 address {_mac(_BRIDGE_IP)} type bridge",
            f"addr add {_BRIDGE_IP}/24 dev br0",
            "link set br0 up",
        )
        _ip(self.netns, "link set lo up", *bridge)

    def connect(self, host: str, netns: str, ip: str) -> None:
        """Create the host's network namespace, with its ``eth0`` on the bridge."""
        self._boots[host] += 1
        port = self._port(host)
        run("ip", "netns", "add", netns)
        # Keep the MAC address across boots, as real hardware does. A peer ignores a new one for a second after each
        # change to its ARP entry, and then loses packets until the entry expires.
        cable = f"link add {port} type veth peer name eth0 address {_mac(ip)} netns {netns}"
        _ip(self.netns, cable, f"link set {port} master br0 up")
        # Add a link-local address that is usable immediately. The kernel's own address is tentative for up to two
        # seconds, during which IPv6 neighbour discovery fails.
        local = f"addr add fe80::{ip.rpartition('.')[2]}/64 dev eth0 nodad"
        own = ("link set eth0 addrgenmode none", f"addr add {ip}/24 dev eth0", "link set eth0 up", local)
        _ip(netns, "link set lo up", *own)

    def silence(self, host: str) -> None:
        """Take the host's link down, so that none of its packets reach the segment."""
        _ip(self.netns, f"link set {self._port(host)} down")

    def disconnect(self, host: str, netns: str) -> None:
        _ip(self.netns, f"link delete {self._port(host)}")
        run("ip", "netns", "delete", netns)

    def _port(self, host: str) -> str:
        return f"{host[:10]}.{self._boots[host]}"


def run(*argv: str, stdin: str | None = None) -> str:
    """Run a command and return its output. Raise LabFailed with its error output if it fails."""
    done = subprocess.run(argv, input=stdin, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise LabFailed(f"`{' '.join(argv)}` ended with {done.returncode}: {done.stderr.strip()}\n{stdin or ''}")
    return done.stdout


def _mac(ip: str) -> str:
    return f"02:00:{ipaddress.IPv4Address(ip).packed.hex(':')}"


def _ip(netns: str, *lines: str) -> None:
    run("ip", "-n", netns, "-batch", "-", stdin="".join(f"{line}\n" for line in lines))
