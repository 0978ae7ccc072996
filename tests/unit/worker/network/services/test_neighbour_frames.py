"""Tests of building and parsing ARP and neighbour discovery frames."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.worker.network.services import neighbour_frames
from orchestr8.worker.network.services.neighbour_frames import NeighbourMessage
from orchestr8.worker.network.services.vip_announcer import link_for

MAC, OTHER = bytes.fromhex("020000000001"), bytes.fromhex("0200000000ff")


@pytest.mark.parametrize("address", ["10.77.0.222", "fd77::222"])
def test_announcement_is_multicast_and_names_the_owner(address: str) -> None:
    for frame in neighbour_frames.advertisements(address, MAC):
        assert frame[0] & 1, "to a group"
        message = neighbour_frames.parse(frame)
        assert message is not None
        assert (message.mac, message.advertised_ip, message.solicited_ip) == (MAC, address, "")


@pytest.mark.parametrize("address", ["10.77.0.222", "fd77::222"])
def test_probe_claims_no_address_but_its_reply_does(address: str) -> None:
    question = neighbour_frames.parse(neighbour_frames.probe(address, OTHER))
    assert question == NeighbourMessage(OTHER, solicited_ip=address)
    answered = neighbour_frames.parse(neighbour_frames.reply(question, MAC))
    assert answered is not None
    assert (answered.mac, answered.advertised_ip) == (MAC, address)


def test_frame_bytes_match_the_standards() -> None:
    question = bytes.fromhex(
        "ffffffffffff 0200000000ff 0806 0001 0800 06 04 0001 0200000000ff 0a4d0001 000000000000 0a4d00de".replace(
            " ", ""
        )
    )
    message = neighbour_frames.parse(question)
    assert message == NeighbourMessage(OTHER, "10.77.0.1", solicited_ip="10.77.0.222", advertised_ip="10.77.0.1")
    assert neighbour_frames.reply(message, MAC).hex(" ", 2).replace(" ", "") == (
        "0200000000ff0200000000010806" "0001080006040002" "0200000000010a4d00de" "0200000000ff0a4d0001"
    )  # fmt: skip
    assert str(neighbour_frames.solicited_node(neighbour_frames.IPv6Address("fd77::1:2222"))) == "ff02::1:ff01:2222"
    assert neighbour_frames.solicited_mac("fd77::1:2222").hex() == "3333ff012222"


def test_neighbour_discovery_checksum_is_correct() -> None:
    (frame,) = neighbour_frames.advertisements("fd77::222", MAC)
    packet = frame[14:]
    pseudo = packet[8:40] + len(packet[40:]).to_bytes(4, "big") + b"\0\0\0\x3a"
    data = pseudo + packet[40:]
    total = sum(int.from_bytes(data[i : i + 2], "big") for i in range(0, len(data), 2))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    assert total == 0xFFFF


@given(st.binary(max_size=120), st.sampled_from([b"", b"\x08\x06", b"\x86\xdd"]))
def test_arbitrary_frames_do_not_crash_the_parser(data: bytes, kind: bytes) -> None:
    neighbour_frames.parse(data)
    neighbour_frames.parse(bytes(12) + kind + data)


def test_link_is_chosen_by_subnet_or_else_by_node_address() -> None:
    def link(name: str, mac: bytes, *own: tuple[str, int]) -> dict[str, object]:
        info = [{"local": ip, "prefixlen": bits} for ip, bits in own]
        return {"ifname": name, "link_type": "ether", "address": mac.hex(":"), "addr_info": info}

    listed = [
        {"ifname": "lo", "link_type": "loopback", "address": "00:00:00:00:00:00", "addr_info": []},
        link("eth0", MAC, ("10.77.0.11", 24), ("fd77::11", 64)),
        link("eth1", OTHER, ("192.0.2.11", 24)),
        link("o8ab", OTHER, ("169.254.1.1", 32)),
    ]
    assert link_for("10.77.0.222", listed, ["192.0.2.11"]) == ("eth0", MAC)
    assert link_for("192.0.2.99", listed, ["10.77.0.11"]) == ("eth1", OTHER)
    assert link_for("198.51.100.7", listed, ["192.0.2.11", "fd77::11"]) == ("eth1", OTHER)
    assert link_for("fd77::99", listed, []) == ("eth0", MAC)
    assert link_for("fd99::1", listed, ["fd77::11"]) == ("eth0", MAC)
    assert link_for("198.51.100.7", listed, []) is None
