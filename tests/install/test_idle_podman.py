"""Tests under real systemd that Podman's service exits on an idle node, and is there again for a host shutdown."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.install.conftest import ADDRESS, FILE
from tests.install.machine import Machine

pytestmark = pytest.mark.slow

POD = """\
apiVersion: v1
kind: Pod
metadata: {name: hooked}
spec:
  containers:
    - name: main
      image: localhost/busybox:1
      imagePullPolicy: Never
      command: [/busybox, sh, -c, "trap 'echo terminated >>/host/steps; exit' TERM; /busybox sleep 9999 & wait"]
      lifecycle: {preStop: {exec: {command: [/busybox, sh, -c, "echo hook >>/host/steps"]}}}
      volumeMounts: [{name: host, mountPath: /host}]
  volumes: [{name: host, hostPath: {path: /srv/shutdown, type: DirectoryOrCreate}}]
"""


def test_prestop_hook_runs_at_shutdown_after_the_service_has_exited(machine: Machine) -> None:
    def wait_for_the_service_to_exit() -> None:
        exited = {"ActiveState": "inactive"}
        machine.wait_for("Podman's service has exited", lambda: machine.shown("podman", "ActiveState") == exited)

    machine.write("/etc/orchestr8/worker.d/idle.toml", "[worker]\npodman_idle_seconds = 3\n")
    machine.run(FILE, "install")
    machine.run("orchestr8", "master", "init", "--worker", "--address", ADDRESS)
    machine.put(Path("/bin/busybox"), "/root/busybox")
    machine.type("tar -c busybox | podman import --quiet - localhost/busybox:1")
    machine.run("orchestr8", "apply", "-f", "-", "--wait", input=POD)
    wait_for_the_service_to_exit()
    assert machine.text("orchestr8", "exec", "hooked", "--", "/busybox", "echo", "awake") == "awake"
    wait_for_the_service_to_exit()

    boot_id = machine.text("cat", "/proc/sys/kernel/random/boot_id")
    machine.run("systemctl", "reboot", "--no-block", check=False)
    machine.wait_for("it has rebooted", lambda: machine.text("cat", "/proc/sys/kernel/random/boot_id") != boot_id)
    machine.wait_until_booted()
    assert machine.text("cat", "/srv/shutdown/steps").split() == ["hook", "terminated"], machine.journal()
