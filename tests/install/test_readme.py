"""README.md and docs/install.md as a newcomer follows them: on fresh hosts that have nothing but what the README names,
their lines typed one by one.

The program is the wheel that pip builds, with the newest libraries that pyproject.toml allows.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.install import from_source, readme
from tests.install.machine import Machine, machines

MASTERS, WORKERS = ("m1", "m2", "m3"), ("w1", "w2")
MANY = ("Three masters and workers", "docs/install.md")
POD = """\
apiVersion: v1
kind: Pod
metadata: {{name: on-{node}}}
spec:
  nodeName: {node}
  containers:
    - name: web
      image: localhost/orchestr8-example:1
      imagePullPolicy: Never
      volumeMounts: [{{name: data, mountPath: /data}}]
  volumes:
    - {{name: data, hostPath: {{path: /srv/data}}}}
"""


@pytest.mark.parametrize("release", from_source.RELEASES)
def test_the_lines_of_the_readme_work_as_typed(release: str, root_of: Callable[[str], Path]) -> None:
    addresses = {name: f"10.0.0.{number}" for number, name in enumerate((*MASTERS, *WORKERS, "alone"), start=1)}
    with machines(root_of(release), addresses) as hosts:
        one_host(hosts["alone"])
        hosts["alone"].power_off()
        before = traces(hosts["w2"])
        three_masters_and_two_workers(hosts)
        a_worker_goes_for_good_and_its_name_is_free(hosts, before)


def one_host(host: Machine) -> None:
    """Go to an application that answers, and back. Its pods outlive `^C`, and nothing is left when they are to go."""
    before = traces(host)
    first, then = readme.blocks("One host")
    with host.begin(first[-1]) as running:
        assert running.stdout is not None
        said = ""
        while "is ready" not in said:
            line = running.stdout.readline()
            assert line, f"`{first[-1]}` ended:\n{said}"
            said += line
        answers = [host.type(line) for line in then]
        host.type("kill -INT $(cat /run/orchestr8/worker/pid)")
        running.communicate(timeout=60)
    assert "rolled out: 3 of 3 available" in answers[1]
    assert answers[2].count(" Running ") == 3
    assert answers[3].startswith("Hello from pod web-")
    assert len(host.type("podman pod ls -q").split()) == 3
    host.type("orchestr8 uninstall --purge --pods --yes")
    assert traces(host) == before


def three_masters_and_two_workers(hosts: dict[str, Machine]) -> None:
    every, first, master, _, _ = readme.blocks(*MANY)
    for name in MASTERS:
        for line in every:
            hosts[name].type(line)
    printed = "\n".join(hosts["m1"].type(line) for line in first)
    for name in MASTERS[1:]:
        hosts[name].type(pasted(master[0].replace("m2", name), printed))
        for line in master[1:]:
            hosts[name].type(line)
    for name in WORKERS:
        add_worker(hosts["m1"], hosts[name])
    hosts["m1"].wait_for("three masters and two nodes are there", lambda: members(hosts) == (MASTERS, WORKERS))


def add_worker(master: Machine, host: Machine) -> None:
    every, _, _, token, worker = readme.blocks(*MANY)
    for line in every:
        host.type(line)
    host.type(pasted(worker[0], master.type(*token)))
    for line in worker[1:]:
        host.type(line)


def a_worker_goes_for_good_and_its_name_is_free(hosts: dict[str, Machine], before: set[str]) -> None:
    """Remove a worker with a pod that mounts a folder of the host. Another worker leaves its pod to Podman."""
    master, worker = hosts["m1"], hosts["w2"]
    for name in WORKERS:
        hosts[name].write("/srv/data/kept", "by its owner")
        master.run("orchestr8", "apply", "-f", "-", input=POD.format(node=name))
    master.wait_for("both pods run", lambda: master.type("orchestr8 get pods").count(" Running ") == len(WORKERS))
    assert traces(worker) > before
    assert "node w2 has left the cluster" in worker.type("orchestr8 uninstall --purge --pods --yes")
    assert traces(worker) == before
    left = hosts["w1"].type("orchestr8 uninstall --purge --yes 2>&1")
    assert "left to Podman: one pod" in left and "default/on-w1" in left and "orchestr8 delete node w1" in left
    assert [hosts[name].type("cat /srv/data/kept") for name in WORKERS] == ["by its owner"] * len(WORKERS)
    add_worker(master, worker)
    master.wait_for("w2 is a node again", lambda: "w2" in members(hosts)[1])


def members(hosts: dict[str, Machine]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """The masters that are connected and the nodes that are ready, as m1 sees them."""
    status = json.loads(hosts["m1"].type("orchestr8 status -o json"))
    masters = (each["name"] for each in status["masters"] if each["connected"])
    return tuple(masters), tuple(sorted(each["name"] for each in status["nodes"] if each["ready"]))


def traces(host: Machine) -> set[str]:
    """List what is in the places where orchestr8 may leave something on a host."""
    looks = (
        *("nft list tables", "ip -o link show type veth", "ip -o link show type vxlan", "ip -o address show dev lo"),
        *("ip rule", "ip route show table all", "podman pod ls -q", "podman images -q", "getent passwd orchestr8"),
        "ls -A /root/.kube 2>&1",
        "find /etc /root /run /var/lib -name '*orchestr8*' -not -path '*/containers/storage/*'",
    )
    return set(host.type("; ".join([*looks, "true"])).splitlines())


def pasted(line: str, printed: str) -> str:
    """The line of the README as it was really printed, with its token."""
    pattern = re.escape(line).replace(re.escape("o8...."), r"o8\.\S+")
    (matched,) = re.findall(f"^ *({pattern})$", printed, re.MULTILINE)
    return str(matched)
