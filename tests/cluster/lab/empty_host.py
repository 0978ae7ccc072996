"""A lab's host whose setup commands find a systemd, and cannot install anything on the machine itself."""

from __future__ import annotations

import subprocess
from collections.abc import Mapping
from pathlib import Path

from orchestr8.util.trees import remove_tree
from tests.cluster.cluster import ORCHESTR8
from tests.cluster.lab import Lab


class EmptyHost:
    def __init__(self, lab: Lab, name: str) -> None:
        self.host, self._directory = lab[name], lab.directory / name
        self._environment = {"ORCHESTR8": ORCHESTR8, "LOGS": str(lab.directory)}

    def reinstall(self) -> None:
        """Cut the power, wipe what orchestr8 has stored, and boot."""
        self.host.power_off()
        for directory in ("/var/lib/orchestr8", "/etc/orchestr8", "/root/.kube"):
            remove_tree(self.host.path_on_disk(directory), ignore_errors=True)
        self.boot()

    def boot(self) -> None:
        self.host.boot()
        upper, work = self._directory / "usr-upper", self._directory / "usr-work"
        self.host.write("/root/systemctl", Path(__file__).with_name("systemctl.sh").read_text(), 0o755)
        script = f"""mkdir -p {upper} {work} /run/systemd/system
            mount -t overlay -o lowerdir=/usr,upperdir={upper},workdir={work} overlay /usr
            cp /root/systemctl /usr/local/sbin/; ln -sf /bin/false /usr/local/sbin/apt-get"""
        self.host.run(["sh", "-ec", script])

    def run(self, *words: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        return self.host.run([ORCHESTR8, *words], check=check, env=self._environment, timeout_seconds=1_800)

    def start(self, role: str) -> None:
        self.host.run(["systemctl", "start", f"orchestr8-{role}.service"], env=self._environment)

    def restore(
        self, address: str, credentials: Mapping[str, str], key: str, *options: str, check: bool = True
    ) -> subprocess.CompletedProcess[str]:
        self.host.write("/root/s3", "\n".join(map("=".join, credentials.items())), 0o600)
        self.host.write("/root/key", key, 0o600)
        keys = ("--recovery-key-file=/root/key", "--target-keys=/root/s3", f"--address={self.host.ip}")
        return self.run("master", "init", "--restore", address, *keys, *options, check=check)
