"""Tests that tests have no route. They read what a child process sees, and send nothing.

Each case starts in a namespace that stands in for a machine: it has a link and a default route, but no uplink.
"""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from tests import ROOT
from tests.support.isolation import FALLBACK_TUNNELS

MACHINE = """\
ip link add eth0 up type veth peer name far; ip link set far up; ip link set lo up
ip address add 192.0.2.2/24 dev eth0; ip route add default via 192.0.2.1; ip -6 route add default dev eth0
exec "$@"
"""
SHOW = "echo network $(ip -j link) @ $(ip -j -4 route show table all) @ $(ip -j -6 route show table all)"
WITHOUT_PRIVILEGE = ("setpriv", "--bounding-set=-sys_admin", "--inh-caps=-sys_admin")
PYTEST = (sys.executable, "-m", "pytest", "-qs", "-pno:cacheprovider")
UNIT_TEST = "tests/unit/test_requirements.py"
LOOPBACK_ONLY = ({"lo"}, {"lo"})


def on_machine(*command):
    return subprocess.run(
        ["unshare", "--net", "sh", "-ec", MACHINE, "sh", *command], cwd=ROOT, capture_output=True, text=True
    )


def python(code):
    return on_machine(sys.executable, "-c", f"import os, subprocess\nfrom tests.support.isolation import *\n{code}")


def links_and_routes(done):
    """Return the names of the links, and of those that any route uses."""
    assert done.returncode == 0, done.stdout + done.stderr
    (line,) = (each for each in done.stdout.splitlines() if each.startswith("network "))
    links, *routes = map(json.loads, line.removeprefix("network ").split("@"))
    return {link["ifname"] for link in links} - FALLBACK_TUNNELS, {route["dev"] for each in routes for route in each}


def test_the_stand_in_for_a_machine_has_links_and_routes():
    links, routed = links_and_routes(on_machine("sh", "-c", SHOW))
    assert links == {"lo", "eth0", "far"} and "eth0" in routed


def test_a_child_of_this_test_sees_only_loopback():
    done = subprocess.run(["sh", "-c", SHOW], capture_output=True, text=True)
    print(f"\n{done.stdout}")
    assert links_and_routes(done) == LOOPBACK_ONLY


def test_pytest_isolates_itself():
    done = on_machine(*PYTEST, f"{__file__}::{test_a_child_of_this_test_sees_only_loopback.__name__}")
    assert links_and_routes(done) == LOOPBACK_ONLY


def test_pytest_refuses_to_start_without_a_namespace():
    done = on_machine(*WITHOUT_PRIVILEGE, *PYTEST, UNIT_TEST, "tests/bench")
    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert "Run them as root outside a container, or in a container with --privileged" in done.stderr


def test_unit_tests_run_without_a_namespace_and_say_so():
    done = on_machine(*WITHOUT_PRIVILEGE, *PYTEST, UNIT_TEST)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "the unit tests use this machine's network" in done.stderr


def test_a_lab_isolates_the_benchmark_or_demo_that_enters_it():
    done = python(f"from tests.cluster.lab import Lab\nwith Lab(hosts=[]):\n    subprocess.run({SHOW!r}, shell=True)")
    assert links_and_routes(done) == LOOPBACK_ONLY


def test_another_user_is_isolated_and_gains_no_capability():
    done = python(
        "import ctypes\n"
        "os.setgid(65534); os.setuid(65534)\n"
        "ctypes.CDLL(None).prctl(4, 1, 0, 0, 0)  # PR_SET_DUMPABLE, as after an exec\n"
        "isolate()\n"
        "assert os.getuid() == 65534 and 'CapEff:\\t0000000000000000' in open('/proc/self/status').read()\n"
        f"subprocess.run({SHOW!r}, shell=True, cwd='/')"
    )
    assert links_and_routes(done) == LOOPBACK_ONLY


def test_a_process_with_threads_is_refused():
    done = python("import threading\nthreading.Thread(target=threading.Event().wait, daemon=True).start()\nisolate()")
    assert "IsolationError: running threads would stay on the machine's network" in done.stderr


def test_a_missing_download_names_its_setup_target():
    done = python("require_network('x', 'y')\nisolate()\nrequire_network('helm', 'test-packages')")
    assert "helm is not downloaded yet, and tests have no network: run `make test-packages`" in done.stderr
