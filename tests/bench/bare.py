"""Baseline for the pod benchmarks: the same containers run by plain Podman on the same host."""

from __future__ import annotations

import json
import os
import shlex
import signal
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.bench.client import TooLate
from tests.bench.machine import command_line, host_cpu_seconds
from tests.bench.objects import IMAGE, LONG_SLEEP
from tests.cluster.lab import Host

_STORAGE = "/var/lib/containers/storage/overlay-containers"
_POLL_SECONDS = 0.004
_IDLE_SAMPLE_SECONDS, _IDLE_CORES = 0.25, 0.1
# Measure nanoseconds inside the host, to exclude the time spent entering its namespaces.
_TIMED = 'a=$(date +%s%N); "$@" >/dev/null || exit 1; b=$(date +%s%N); echo $((b-a))'
_LOOP = 'n=$1; shift; while [ $n -gt 0 ]; do "$@" >/dev/null || exit 1; n=$((n-1)); done'


def run(*options: str, command: Sequence[str] = LONG_SLEEP, network: str = "none") -> list[str]:
    return ["podman", "run", "-d", "--net", network, "--label", "bare=yes", *options, IMAGE, *command]


def run_seconds(host: Host, network: str = "none") -> float:
    """Start and remove one container, and return the start time in seconds."""
    printed = host.run(["sh", "-c", _TIMED, "timed", *run(network=network)]).stdout
    remove_all(host)
    return int(printed) / 1e9


def run_many_seconds(hosts: Sequence[Host], each: int) -> float:
    """Time starting ``each`` containers with a network on every host, one at a time on each host."""
    started = time.monotonic()
    with ThreadPoolExecutor(len(hosts)) as pool:
        loops = [["sh", "-c", _LOOP, "loop", str(each), *run(network="bridge")] for _ in hosts]
        list(pool.map(lambda host, argv: host.run(argv, timeout_seconds=180), hosts, loops))
        seconds = time.monotonic() - started
        list(pool.map(remove_all, hosts))
    return seconds


def run_at_once_seconds(host: Host, count: int, in_flight: int) -> float:
    """Time starting ``count`` containers on one host, ``in_flight`` at a time."""
    each = f"seq {count} | xargs -P {in_flight} -I{{}} {shlex.join(run())} >/dev/null"
    printed = host.run(["sh", "-c", _TIMED, "timed", "sh", "-c", each], timeout_seconds=180).stdout
    remove_all(host)
    return int(printed) / 1e9


def restart_seconds(host: Host, number: int) -> float:
    """Return the seconds that Podman's ``--restart=always`` takes to restart a killed container."""
    command = ("sleep", str(number))
    host.run(run("--restart=always", command=command))
    seconds = kill_and_see(command)
    remove_all(host)
    return seconds


def remove_all(host: Host) -> None:
    listed = json.loads(host.run(["podman", "ps", "-a", "--format", "json", "--filter", "label=bare=yes"]).stdout)
    if listed:
        host.run(["podman", "rm", "-f", "-t", "0", *(container["Id"] for container in listed)], timeout_seconds=180)
    wait_until_idle([host])


def wait_until_idle(hosts: Sequence[Host], seconds: float = 300, *, containers: int = 0) -> float:
    """Wait until the hosts have only that many containers and use almost no CPU. Return their total CPU time.

    Podman removes containers for seconds after the API lists their pods as gone, which would slow the next round.
    """
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        used = sum(map(host_cpu_seconds, hosts))
        time.sleep(_IDLE_SAMPLE_SECONDS)
        is_quiet = sum(map(host_cpu_seconds, hosts)) - used < _IDLE_CORES * _IDLE_SAMPLE_SECONDS
        if is_quiet and sum(map(_count_containers, hosts)) == containers:
            return used
    raise TooLate(f"the workers were not idle within {seconds:g} s")


def _count_containers(host: Host) -> int:
    """Count the containers in Podman's storage. `podman ps` would add to the CPU time that is being measured."""
    return len(host.run(["find", _STORAGE, "-mindepth", "1", "-maxdepth", "1", "-type", "d"]).stdout.split())


def kill_and_see(command: Sequence[str], seconds: float = 30) -> float:
    """SIGKILL the process with this command line, on any host, and return the seconds until it is replaced."""
    (pid,) = _running(command, set())
    before = _pids()
    started = time.monotonic()
    os.kill(pid, signal.SIGKILL)
    while not _running(command, before):
        if time.monotonic() > started + seconds:
            raise TooLate(f"not within {seconds:g} s: another process {' '.join(command)}")
        time.sleep(_POLL_SECONDS)
    return time.monotonic() - started


def _running(command: Sequence[str], but: set[int]) -> list[int]:
    return [pid for pid in _pids() - but if command_line(pid) == list(command)]


def _pids() -> set[int]:
    return {int(entry.name) for entry in Path("/proc").iterdir() if entry.name.isdigit()}
