"""Order kernel versions, which spaces separate. After a reboot into the newest kernel, no other may be newer."""

from __future__ import annotations

import re

from orchestr8.distributions.updates import newer_kernel
from tests.fuzz.target import Target

_NAME_CHARS = 255
_SEEDS = (
    b"6.1.0-9-cloud-amd64 6.12.90+deb13-cloud-amd64 6.12.90+deb13.1-cloud-amd64",
    b"5.14.0-427.13.1.el9_4.x86_64 5.14.0-503.el9.x86_64 0-rescue-9f2c1d",
    b"6.6.51+rpt-rpi-2712 6.12.25+rpt-rpi-v8 6.8.0-101-generic-64k",
)


def run(data: bytes) -> None:
    versions = [each[:_NAME_CHARS] for each in data.decode(errors="surrogateescape").split(" ")]
    running = versions[0]
    assert not newer_kernel(newer_kernel(running, versions) or running, versions)
    if found := re.match(r"([0-9]+\.)([0-9]+)\.", running):
        updated = f"{found[1]}{int(found[2]) + 1}.{running[found.end() :]}"
        assert newer_kernel(running, [updated]) == updated


TARGET = Target(run, seeds=lambda: _SEEDS, max_bytes=4_096, budget_seconds=0.5, words=(b"+bpo", b".fc41", b"-rt"))
