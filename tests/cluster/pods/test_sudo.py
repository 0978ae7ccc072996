"""Tests that Debian's sudo, with PAM, works in a pod unless privilege escalation is disabled."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster
from tests.cluster.lab.programs import push_on_busybox, with_libraries
from tests.cluster.manifests import container, pod
from tests.cluster.pods.helpers import output
from tests.cluster.space import Space

UNPACKED = Path(__file__).resolve().parents[3] / ".tmp" / "sudo"
SETTINGS = {
    "etc/passwd": "root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/tmp:/bin/sh\n",
    "etc/shadow": "root:*:20000::::::\napp:*:20000::::::\n",
    "etc/sudoers.d/app": "app ALL=(ALL) NOPASSWD: ALL\n",
    "etc/security/limits.conf": "",
    "etc/pam.d/common-auth": "auth required pam_unix.so\n",
    "etc/pam.d/common-account": "account required pam_unix.so\n",
    "etc/pam.d/common-session-noninteractive": "session required pam_unix.so\n",
}


def push_sudo(cluster: Cluster) -> str:
    """Push an image with the package's files and this machine's libraries, and return its name."""
    own = [
        each for part in ("etc", "usr/bin", "usr/libexec") for each in (UNPACKED / part).rglob("*") if each.is_file()
    ]
    files = {str(each.relative_to(UNPACKED)): (each.read_bytes(), each.stat().st_mode & 0o7777) for each in own}
    modules = [next(Path("/lib").glob(f"*/security/pam_{name}.so")) for name in ("unix", "limits")]
    needed = with_libraries(*modules, UNPACKED / "usr/bin/sudo", UNPACKED / "usr/libexec/sudo/sudoers.so")
    files |= {path: file for path, file in needed.items() if not Path("/", path).is_relative_to(UNPACKED)}
    files |= {path: (text.encode(), 0o440) for path, text in SETTINGS.items()}
    return push_on_busybox(cluster.lab, "sudo", files)


@pytest.mark.program(
    "sudo", "ran its main job", "Debian's package in a pod: runs a command as root for a non-root user"
)
def test_sudo_makes_a_user_root_unless_the_pod_forbids_it(cluster: Cluster, here: Space) -> None:
    image, script = push_sudo(cluster), "id -u; /usr/bin/sudo -n /bin/id -u 2>&1 || echo refused"
    users = [
        container(script, name=name, image=image, securityContext={"runAsUser": 1000, **context})
        for name, context in (("main", {}), ("forbidden", {"allowPrivilegeEscalation": False}))
    ]
    here.create(pod("sudo", *users, restartPolicy="Never"))
    assert output(cluster, here, "sudo") == "1000\n0\n"
    refused = output(cluster, here, "sudo", "forbidden")
    assert '"no new privileges" flag is set' in refused and refused.endswith("refused\n")
