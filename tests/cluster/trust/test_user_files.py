"""Tests that a pod cannot block Podman, or make it read the host's files, through /etc/passwd and /etc/group."""

from __future__ import annotations

from tests.cluster.api import is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.lab import images
from tests.cluster.lab.programs import push
from tests.cluster.manifests import FOR_EVER, container, pod
from tests.cluster.pods.helpers import state_of
from tests.cluster.space import Object, Space
from tests.cluster.trust.attempts import marker
from tests.cluster.volumes.objects import mount


def test_special_user_files_affect_only_their_own_container(cluster: Cluster, here: Space) -> None:
    cluster.lab["w1"].write("/root/trust/passwd", f"root:x:0:0::/{marker('home')}:\n")
    files = {path: file for path, file in images.busybox_files().items() if path != "etc/passwd"}
    huge = push(cluster.lab, images.build("huge-group", "1", {**files, "etc/group": (bytes(17 << 20), 0o644)}))
    no_users = push(cluster.lab, images.build("no-users", "1", files))
    at_etc = [mount("etc", "/etc")]
    plant = "mknod /v/group p; ln -s /root/trust/passwd /v/passwd; mknod /fifo/passwd p"
    replace = "rm /etc/passwd /etc/group; mknod /etc/passwd p; ln -s passwd /etc/group"
    here.create(
        pod(
            "special",
            container(f"{replace}; echo done; {FOR_EVER}", name="replaces"),
            container(name="in-volume", volumeMounts=at_etc),
            container(name="in-image", image=huge),
            container("true", name="read-by-crun", image=no_users, volumeMounts=[mount("fifo", "/etc")]),
            initContainers=[container(plant, name="plant", volumeMounts=[mount("etc", "/v"), mount("fifo", "/fifo")])],
            volumes=[{"name": name, "emptyDir": {}} for name in ("etc", "fifo")],
            nodeName="w1",
            restartPolicy="Never",
        )
    )

    def run(name: str, in_container: str, script: str) -> str:
        return cluster.kubectl("exec", "-n", here.name, name, "-c", in_container, "--", "sh", "-c", script).strip()

    def ending(name: str) -> Object:
        ended = here.pod_when("special", f"{name} has ended", lambda now: "terminated" in state_of(now, name))
        return dict(state_of(ended, name)["terminated"])

    assert "/etc/group is not a regular file" in ending("in-image")["message"]
    if "version 4." in cluster.lab["w1"].run(["podman", "--version"]).stdout:
        assert "reading /etc/passwd blocked" in ending("read-by-crun")["message"]
    else:  # Podman 5 always sets HOME, so crun does not read the file
        assert ending("read-by-crun")["exitCode"] == 0
    until(
        "the container has replaced its files",
        lambda: cluster.kubectl("logs", "-n", here.name, "special", "-c", "replaces", check=False),
        holds=lambda log: log == "done\n",
    )
    assert run("special", "replaces", "test -p /etc/passwd && echo $HOME") == "/root"
    assert run("special", "in-volume", "test -p /etc/group && echo $HOME") == "/root"

    assert run("on-w1", "main", "cat /secret/value") == marker("on-w1") and is_live(here.get("Pod", "on-w1"))
    here.delete("Pod", "special")
    until("the pod is gone", lambda: here.pods("special"), holds=lambda pods: not pods)
