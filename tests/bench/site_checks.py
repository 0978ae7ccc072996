"""Measure the CPU time of checking 100 sites: ``sudo .venv/bin/python -m tests.bench.site_checks [--minutes N]``.

One host runs the same pods first with one site, and then with 100 more. The figure is the difference for the master,
the worker and the proxy. It includes the proxy's cost of having more sites, but not the applications' responses.
"""

from __future__ import annotations

import argparse
import json
import time
from pathlib import Path

from tests.bench import machine
from tests.bench.figures import Figure, Series, as_json, table
from tests.cluster.lab import Lab
from tests.support.cluster.one_host import Shell, one_host

_TARGET_PERCENT = 1.0
_APPLICATIONS, _HOSTS = 10, 10
_DAEMON, _PROXY = "the master and the worker", "the proxy"
_SETTLE_SECONDS = 90  # for Podman's service and replaced proxies to exit


def _daemons(lab: Lab) -> list[int]:
    def is_daemon(pid: int) -> bool:
        is_ours = any(Path(word).name in ("haproxy", "orchestr8") for word in machine.command_line(pid)[:4])
        return is_ours and lab.id in Path(f"/proc/{pid}/cgroup").read_text()

    return list(filter(is_daemon, (int(each.name) for each in Path("/proc").glob("[0-9]*"))))


def _cpu_percent(lab: Lab, minutes: int) -> dict[str, float]:
    """Return the share of each program. The master and the worker are one process."""
    time.sleep(_SETTLE_SECONDS)
    before = {pid: machine.own_cpu_seconds(pid) for pid in _daemons(lab)}
    time.sleep(60 * minutes)
    shares = dict.fromkeys((_DAEMON, _PROXY), 0.0)
    for pid, seconds in before.items():
        program = _PROXY if Path(machine.command_line(pid)[0]).name == "haproxy" else _DAEMON
        shares[program] += 100 * (machine.own_cpu_seconds(pid) - seconds) / (60 * minutes)
    return shares


def _figure(name: str, before: float, after: float, target: float | None = None) -> Figure:
    return Figure(name, "%", [after - before], target, beside=[Series("one site", [before]), Series("all", [after])])


def measure(minutes: int) -> list[Figure]:
    names = [f"site{number}" for number in range(_APPLICATIONS)]
    with one_host(lambda *hosts: Lab(hosts)) as lab:
        shell = Shell(lab, "site")
        shell.write_application("v1")
        serve = shell.directory / "serve"
        serve.write_text(serve.read_text().replace("sleep 0.05;", "echo >> /tmp/requests;"))
        shell("orchestr8 deploy . --name first --host first.example.org")
        for name in names:
            shell(f"orchestr8 deploy . --name {name}")
        before = _cpu_percent(lab, minutes)
        for name in names:
            hosts = " ".join(f"--host {name}-{number}.example.org" for number in range(_HOSTS))
            shell(f"orchestr8 deploy . --name {name} {hosts}")
        after = _cpu_percent(lab, minutes)
        shell("orchestr8 wait app --all --for condition=Ready --timeout 1s")
        checks = [len(shell(f"orchestr8 exec app/{name} -- cat /tmp/requests")) for name in names]
        assert min(checks) >= _HOSTS * (minutes + 1), f"the sites were not checked every minute: {checks}"
    name = f"checks of {_APPLICATIONS * _HOSTS} sites, CPU"
    total = _figure(name, sum(before.values()), sum(after.values()), _TARGET_PERCENT)
    return [total, *(_figure(f"{name} of {program}", before[program], after[program]) for program in before)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=int, default=2, help="the length of each of the two samples")
    figures = measure(parser.parse_args().minutes)
    print(json.dumps([as_json(figure) for figure in figures]))
    print(table(figures))


if __name__ == "__main__":
    main()
