"""Count the packets on eth0. ``python sniff.py NEEDLE`` prints one JSON line when its standard input closes.

``frames`` counts all packets, and ``plain`` counts those that contain NEEDLE. It uses only the standard library.
"""

from __future__ import annotations

import json
import select
import socket
import sys

ETH_P_ALL = 3


def main() -> None:
    needle = sys.argv[1].encode()
    counts = {"frames": 0, "plain": 0}
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL)) as wire:
        wire.bind(("eth0", 0))
        print("listening", flush=True)
        while True:
            ready, _, _ = select.select([wire, sys.stdin], [], [])
            if wire in ready:
                frame = wire.recv(65_535)
                counts["frames"] += 1
                counts["plain"] += needle in frame
            elif sys.stdin in ready:
                break
    print(json.dumps(counts), flush=True)


if __name__ == "__main__":
    main()
