"""Read the sockets of an empty network namespace."""

import subprocess
import sys

PROGRAM = """
import os, socket
from orchestr8.util.listening_sockets import is_idle_server, listening_sockets
for family in (socket.AF_INET, socket.AF_INET6)[: 1 + socket.has_dualstack_ipv6()]:
    assert not listening_sockets(os.getpid()) and not is_idle_server(os.getpid())
    with socket.create_server(("", 80), family=family):
        assert listening_sockets(os.getpid()) == {(80, False, False)} and is_idle_server(os.getpid())
"""


def test_first_listener_of_a_namespace_is_found():
    subprocess.run(["unshare", "--net", sys.executable, "-c", PROGRAM], check=True)
