"""Tests of when the announcer looks for the link of an address, with fake links and sockets."""

from __future__ import annotations

from typing import Any

import pytest
import trio
from trio.testing import MockClock

from orchestr8.worker.network.base import ExternalTraffic, NetworkFailed
from orchestr8.worker.network.commands import CommandRunner
from orchestr8.worker.network.services import vip_announcer

NODE_IP = "10.77.0.11"


class Links(CommandRunner):
    """A host with one Ethernet link. The first ``failures`` listings fail."""

    def __init__(self, failures: int) -> None:
        super().__init__()
        self._failures = failures

    async def ip_json(self, *arguments: str) -> list[dict[str, Any]]:
        await trio.lowlevel.checkpoint()
        if self._failures:
            self._failures -= 1
            raise NetworkFailed("cannot start ip")
        addresses = [{"local": NODE_IP, "prefixlen": 24}]
        return [{"ifname": "eth0", "link_type": "ether", "address": "02:00:00:00:00:01", "addr_info": addresses}]


class Socket:
    """A packet socket that records the addresses that it is used for, and sends nothing."""

    def __init__(self) -> None:
        self.mac = bytes.fromhex("020000000001")
        self.addresses: set[str] = set()

    def listen_for(self, address: str) -> None:
        self.addresses.add(address)

    async def send(self, *frames: bytes) -> None:
        await trio.lowlevel.checkpoint()

    async def receive(self) -> None:
        await trio.sleep_forever()

    def close(self) -> None:
        pass


@pytest.mark.parametrize(("failures", "addresses"), [(0, ["10.77.0.200", "10.77.0.201"]), (1, ["10.77.0.200"])])
async def test_only_address_is_announced_although_its_link_was_not_found_at_once(
    failures: int, addresses: list[str], autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    sock, traffic = Socket(), ExternalTraffic(lambda: True)

    async def open_socket(device: str, mac: bytes, version: int) -> Socket:
        await trio.lowlevel.checkpoint()
        return sock

    monkeypatch.setattr(vip_announcer, "open_packet_socket", open_socket)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(vip_announcer.VipAnnouncer(Links(failures)).run, traffic, lambda: [NODE_IP])
        for address in addresses:
            traffic.update((address,), ())
            await trio.sleep(0.1)  # less than the minimum interval between listings
        await trio.sleep(3)
        nursery.cancel_scope.cancel()
    assert addresses[-1] in sock.addresses
