"""Tests of the record of a drill's host, and of the guard of its master."""

from __future__ import annotations

import subprocess
import sys

import pytest

from orchestr8 import config
from orchestr8.errors import ConfigError
from orchestr8.outbound.drill import DRILL_FILE, is_own_address, load_drill

# An audit hook cannot be removed, so it gets a process of its own.
_CLIENT = """
import socket, trio
from orchestr8.outbound.drill import refuse_outbound_connections
refuse_outbound_connections(["10.70.0.0/16"])
with socket.create_server(("127.0.0.1", 0)) as server:
    socket.create_connection(server.getsockname()).close()
async def connect():
    with trio.socket.socket() as sock:
        await sock.connect(("192.0.2.1", 443))
for attempt in (lambda: socket.create_connection(("192.0.2.1", 443), 1), lambda: trio.run(connect)):
    try:
        attempt()
    except OSError as error:
        print(error.strerror)
"""


def test_the_guard_refuses_blocking_and_async_connections_to_other_hosts():
    printed = subprocess.run([sys.executable, "-c", _CLIENT], capture_output=True, text=True, check=True).stdout
    assert printed.splitlines() == ["a drill connects to no other host"] * 2


@pytest.mark.parametrize(
    ("host", "is_own"),
    [("10.0.0.5", True), ("::ffff:10.70.1.2", True), ("::1", True), ("10.0.0.6", False), ("example.org", False)],
)
def test_own_addresses(host, is_own):
    assert is_own_address(host, ["10.0.0.5", "10.70.0.0/16"]) == is_own


def test_a_damaged_record_is_not_taken_for_a_missing_one(tmp_path, monkeypatch):
    monkeypatch.setattr(config, "CONFIG_DIR", tmp_path)
    assert load_drill() is None
    (tmp_path / DRILL_FILE).write_text("{")
    with pytest.raises(ConfigError, match="runs a drill"):
        load_drill()
