"""Tests of backing up, restoring and moving a claim's data, including a node failure during a move."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.lab import CommandFailed, LabFailed
from tests.cluster.space import Space
from tests.cluster.volumes.objects import (
    claim,
    directory_on,
    ended,
    gone,
    host,
    inside,
    node_of,
    output,
    runs,
    user,
    volume_of,
)


def volume(cluster: Cluster, here: Space, *arguments: str) -> str:
    return cluster.cli("volume", *arguments, "-n", here.name)


def other_than(cluster: Cluster, node: str) -> str:
    return next(each.name for each in cluster.workers if each.name != node)


def test_data_are_listed_backed_up_restored_and_moved(cluster: Cluster, here: Space) -> None:
    here.create(claim("data"), user("holds", "data"))
    runs(here, "holds")
    inside(cluster, here, "holds", "echo one > /data/f; mkdir /data/d; chown 7:8 /data/d; chmod 2750 /data/d; sync")
    file = cluster.lab.directory / "data.tar"
    files = volume_of(here, "data")["spec"]["local"]["path"]
    bind = "import socket; socket.socket(socket.AF_UNIX).bind('app.sock')"
    host(cluster, node_of(volume_of(here, "data"))).run(["env", "-C", files, sys.executable, "-c", bind])
    with_warnings = ["env", f"KUBECONFIG={cluster.kubeconfig}", "sh", "-c", '"$@" 2>&1', "sh", ORCHESTR8]
    printed = cluster.lab.outside([*with_warnings, "volume", "backup", "data", "-o", str(file), "-n", here.name])
    assert f"wrote {file}" in printed and "left out app.sock (socket)" in printed
    assert "./f" in subprocess.run(["tar", "-tf", str(file)], capture_output=True, text=True, check=True).stdout
    listed = json.loads(volume(cluster, here, "list", "-o", "json"))
    (entry,) = [each for each in listed["volumes"] if each["claim"] == "data"]
    assert entry["pods"] == ["holds"] and entry["capacityBytes"] == 16 << 20 and entry["usedBytes"] >= 4096
    shown = volume(cluster, here, "list")
    assert "data" in shown and "16 MiB" in shown and "PROMISED" in shown

    inside(cluster, here, "holds", "echo two > /data/f; echo new > /data/new; sync")
    with pytest.raises((LabFailed, CommandFailed), match="in use by holds"):
        volume(cluster, here, "restore", "data", str(file), "--yes")
    with pytest.raises((LabFailed, CommandFailed), match="in use by holds"):
        volume(cluster, here, "move", "data", "--to", other_than(cluster, entry["node"]))
    ended(here, "holds")
    assert "restored data" in volume(cluster, here, "restore", "data", str(file), "--yes")
    here.create(user("sees", "data", "cat /data/f; ls /data; stat -c '%u %g %a' /data/d", restartPolicy="Never"))
    assert output(cluster, here, "sees") == ["one", "d", "f", "7 8 2750"]

    broken = cluster.lab.directory / "broken.tar"
    broken.write_bytes(file.read_bytes()[:-700])
    with pytest.raises((LabFailed, CommandFailed), match="not a complete volume backup"):
        volume(cluster, here, "restore", "data", str(broken), "--yes")

    ended(here, "sees")
    (unpacked := cluster.lab.directory / "unpacked").mkdir()
    subprocess.run(["tar", "-C", unpacked, "-xf", file], check=True)
    (unpacked / "f").write_text("three\n")
    subprocess.run(["tar", "-C", unpacked, "-czf", ordinary := f"{unpacked}.tar.gz", "."], check=True)
    assert "restored data" in volume(cluster, here, "restore", "data", ordinary, "--yes")

    before = volume_of(here, "data")
    source, target = node_of(before), other_than(cluster, node_of(before))
    assert f"moved data to {target}" in volume(cluster, here, "move", "data", "--to", target)
    after = volume_of(here, "data")
    assert node_of(after) == target and after["metadata"]["uid"] == before["metadata"]["uid"]
    until(
        "the old directory is removed from the source",
        lambda: (directory_on(host(cluster, source), before), volume_of(here, "data")["metadata"]["annotations"]),
        holds=lambda state: not state[0] and "orchestr8.io/stale-on" not in state[1],
    )
    here.create(user("moved", "data", "cat /data/f; stat -c '%u %g %a' /data/d", restartPolicy="Never"))
    assert output(cluster, here, "moved") == ["three", "7 8 2750"]
    assert here.get("Pod", "moved")["spec"]["nodeName"] == target
    ended(here, "moved")
    here.delete("PersistentVolumeClaim", "data")
    gone(here, "PersistentVolumeClaim", "data")


@pytest.mark.parametrize("dies", ["target", "source"])
def test_node_failure_during_a_move_leaves_the_volume_unchanged(dies: str, cluster: Cluster, here: Space) -> None:
    name = f"torn-{dies}"
    fill = "dd if=/dev/urandom of=/data/big bs=1M count=80 2>/dev/null; md5sum /data/big > /data/sum; sync"
    here.create(claim(name, "1Gi"), user(f"fills-{dies}", name, fill, restartPolicy="Never"))
    assert output(cluster, here, f"fills-{dies}") == []
    ended(here, f"fills-{dies}")
    before = volume_of(here, name)
    source, target = node_of(before), other_than(cluster, node_of(before))
    victim = host(cluster, target if dies == "target" else source)
    directory = before["spec"]["local"]["path"].removesuffix("/data")
    # Stretch the copy to 20 s, so that it cannot finish between the moment it is seen and the power cut.
    throttle = ["tbf", "rate", "32mbit", "burst", "128kb", "latency", "100ms"]
    host(cluster, source).run(["tc", "qdisc", "add", "dev", "eth0", "root", *throttle])
    moving = subprocess.Popen(
        cluster.lab.outside_command(
            [
                "env",
                f"KUBECONFIG={cluster.kubeconfig}",
                ORCHESTR8,
                "volume",
                "move",
                name,
                "--to",
                target,
                "-n",
                here.name,
            ]
        ),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    copied_megabytes = ["sh", "-c", f"du -sm {directory}/incoming-* | cut -f1"]
    try:
        until(
            "the copy has begun",
            lambda: host(cluster, target).run(copied_megabytes, check=False).stdout,
            holds=lambda text: text.strip().isdecimal() and int(text) >= 1,
        )
        victim.power_off()
    finally:
        if host(cluster, source).is_on:
            host(cluster, source).run(["tc", "qdisc", "delete", "dev", "eth0", "root"])
    printed, _ = moving.communicate(timeout=120)
    assert moving.returncode != 0, printed
    cluster.repair()
    after = volume_of(here, name)
    assert node_of(after) == source
    assert "orchestr8.io/busy" not in after["metadata"]["annotations"]
    here.create(user(f"checks-{dies}", name, "cd /data && md5sum -c sum && ls", restartPolicy="Never"))
    assert output(cluster, here, f"checks-{dies}") == ["/data/big: OK", "big", "sum"]
    until(
        "nothing is left on the target",
        lambda: host(cluster, target).run(["sh", "-c", f"ls -d {directory} 2>/dev/null"], check=False).stdout,
        holds=lambda text: not text.strip(),
    )
    ended(here, f"checks-{dies}")
    here.delete("PersistentVolumeClaim", name)
    gone(here, "PersistentVolumeClaim", name)
