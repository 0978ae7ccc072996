"""Test that the last release's own `orchestr8 upgrade` installs this version unless a host is older, and rolls back."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

from bundle.downloads import own_release
from orchestr8.release import file
from orchestr8.release.versions import DIRECTORY, Versions
from orchestr8.util.trees import remove_tree
from tests.install import dist, readme
from tests.install.conftest import ADDRESS, FILE
from tests.install.looks import containers, ready_pods
from tests.install.machine import machines
from tests.support.cli import released

POD = """\
apiVersion: v1
kind: Pod
metadata: {name: keeper}
spec:
  containers:
    - {name: main, image: "localhost/busybox:1", imagePullPolicy: Never, command: [/busybox, sleep, "9999"]}
"""
OFFLINE_NODE = "{apiVersion: v1, kind: Node, metadata: {name: w9}, status: {nodeInfo: {kubeletVersion: v0.2.0}}}"
_SECONDS = 900


def test_release_upgrades_itself_and_rolls_back_with_its_pod_running(
    root_of: Callable[[str], Path], tmp_path: Path
) -> None:
    old = released.VERSION
    # Installation is not under test, so unpack the binary once instead of twice.
    unpacked = Versions(tmp_path / "orchestr8")
    unpacked.place(file.load(dist.released(), [dist.key().public_key()]))
    with machines(root_of(own_release()), {"h1": ADDRESS}) as booted:
        host = booted["h1"]
        host.put(unpacked.directory, str(DIRECTORY))
        remove_tree(unpacked.directory)
        host.run(f"{DIRECTORY}/{old}/bin/orchestr8", "master", "init", "--worker", timeout_seconds=_SECONDS)
        host.put(Path("/bin/busybox"), "/root/busybox")
        host.type("tar -c busybox | podman import --quiet - localhost/busybox:1")
        host.run("orchestr8", "apply", "-f", "-", input=POD)
        host.wait_for("the pod runs", lambda: ready_pods(host) == ["h1"])
        running = containers(host)

        host.put(dist.built(), FILE)
        ((_, upgrade),) = readme.counted("upgrade of everything")
        host.run("orchestr8", "create", "-f", "-", input=OFFLINE_NODE)
        refused = host.run("bash", "-c", f"cd; {upgrade}", check=False, timeout_seconds=_SECONDS)
        assert refused.returncode == 1 and f"rolled back to {old}" in refused.stderr
        assert "w9: offline with 0.2.0" in refused.stderr and "upgrade to 0.3.0 first" in refused.stderr
        assert containers(host) == running
        host.run("orchestr8", "node", "remove", "w9", "--force", "--yes")

        for line, version in ((upgrade, dist.version()), ("orchestr8 upgrade --rollback", old)):
            done = host.run("bash", "-c", f"cd; {line}", timeout_seconds=_SECONDS)
            assert f"done: every host runs {version}\n" in done.stdout
            status = json.loads(host.text("orchestr8", "status", "-o", "json"))
            assert {each["version"].removeprefix("v") for each in status["masters"] + status["nodes"]} == {version}
            assert containers(host) == running
            if line == upgrade:  # a pod that the new version starts must survive the rollback too
                host.run("orchestr8", "apply", "-f", "-", input=POD.replace("keeper", "later"))
                host.wait_for("both pods run", lambda: ready_pods(host) == ["h1", "h1"])
                running = containers(host)
