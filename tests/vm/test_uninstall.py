"""Test of `uninstall --all` on a host with running pods. It destroys the shared cluster, so it runs last."""

from __future__ import annotations

from tests.cluster.manifests import pod
from tests.vm.cluster import Cluster, container

LEFTOVERS = (
    "nft list tables | grep o8",
    "ip -o link | grep -E 'o8|veth'",
    "podman ps -aq --external",
    "pgrep -a 'conmon|orchestr8'",
    "getent passwd orchestr8",
    "grep orchestr8 /proc/mounts /sys/kernel/security/apparmor/profiles",
    "find /sys/fs/cgroup /run/systemd/system.control -name 'o8pods*'",
    "find /etc /run /usr/local /var/cache /var/lib -name '*orchestr8*' -not -path '*/containers/storage/*'",
)


def test_uninstall_leaves_nothing(debian13: Cluster) -> None:
    debian13.apply(pod("plain", container()), pod("limited", container(), resources={"limits": {"memory": "64Mi"}}))
    debian13.pod_when("plain")
    debian13.pod_when("limited")
    debian13.vm.run("orchestr8 uninstall --all --yes")
    assert debian13.vm.run("; ".join([*LEFTOVERS, "true"])) == ""
