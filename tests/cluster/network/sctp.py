"""Exchange the first two packets of an SCTP association over a raw socket, without kernel SCTP sockets.

``python sctp.py answer NAME`` responds to each INIT on port 8080 with an INIT ACK whose cookie is
``NAME CLIENT-ADDRESS``. ``python sctp.py ask ADDRESS PORT COUNT`` prints each cookie, or ``no answer``. Neither accepts
a packet with a wrong checksum, port or sender. It uses only the standard library. Source: RFC 9260, sections 3.1 to
3.3.3.
"""

from __future__ import annotations

import socket
import struct
import sys

INIT, INIT_ACK, STATE_COOKIE = 1, 2, 7
_HEADER, _CHUNK = struct.Struct("!HHI4s"), struct.Struct("!BBHIIHHI")


def checksum(data: bytes) -> bytes:
    """Return the CRC32c of a packet, computed with its checksum field set to zero."""
    crc = 0xFFFFFFFF
    for byte in data[:8] + bytes(4) + data[12:]:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return struct.pack("<I", crc ^ 0xFFFFFFFF)


def packet(ports: tuple[int, int], verification_tag: int, kind: int, own_tag: int, parameters: bytes = b"") -> bytes:
    chunk = _CHUNK.pack(kind, 0, _CHUNK.size + len(parameters), own_tag, 65_535, 1, 1, 1) + parameters
    data = _HEADER.pack(*ports, verification_tag, b"") + chunk + bytes(-len(chunk) % 4)
    return data[:8] + checksum(data) + data[12:]


def receive(raw: socket.socket, kind: int, port: int) -> tuple[tuple[str, int], int, bytes]:
    """Return the sender, its tag and the parameters of the next intact packet of this kind to this port."""
    while True:
        datagram, (address, _) = raw.recvfrom(2_048)
        data = datagram[(datagram[0] & 0xF) * 4 :]
        source_port, destination_port, _, crc = _HEADER.unpack_from(data)
        if (destination_port, data[_HEADER.size], crc) == (port, kind, checksum(data)):
            _, _, length, tag, *_ = _CHUNK.unpack_from(data, _HEADER.size)
            return (address, source_port), tag, data[_HEADER.size + _CHUNK.size : _HEADER.size + length]


def answer(raw: socket.socket, name: str) -> None:
    print("listening", flush=True)
    while True:
        (address, port), tag, _ = receive(raw, INIT, 8080)
        cookie = f"{name} {address}".encode()
        parameter = struct.pack("!HH", STATE_COOKIE, 4 + len(cookie)) + cookie
        raw.sendto(packet((8080, port), tag, INIT_ACK, 1, parameter), (address, 0))


def ask(raw: socket.socket, server: tuple[str, int], own_port: int) -> str:
    raw.sendto(packet((own_port, server[1]), 0, INIT, own_port), (server[0], 0))
    try:
        sender, _, parameters = receive(raw, INIT_ACK, own_port)
    except TimeoutError:
        return "no answer"
    return parameters[4:].decode() if sender == server else f"error: the answer came from {sender}"


if __name__ == "__main__":
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_SCTP) as opened:
        if sys.argv[1] == "answer":
            answer(opened, sys.argv[2])
        opened.settimeout(20)
        for number in range(int(sys.argv[4])):
            print(ask(opened, (sys.argv[2], int(sys.argv[3])), 40_000 + number), flush=True)
