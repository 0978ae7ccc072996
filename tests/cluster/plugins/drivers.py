"""Run and control the test plugins, and stand in for a CSI driver's controller."""

from __future__ import annotations

import contextlib
import json
import sys
import threading
from pathlib import Path

from orchestr8.util.trees import remove_tree
from tests import ROOT
from tests.cluster.api import Refused, Unreachable, until
from tests.cluster.manifests import container, pod
from tests.cluster.space import Space
from tests.cluster.volumes.objects import claim, mount

NAME = "test.csi.example.com"
STORAGE = "/apis/storage.k8s.io/v1"
VOLUMES = "/api/v1/persistentvolumes"
MERGE = "application/merge-patch+json"


def calls_in(directory, *methods):
    lines = (directory / "calls").read_text().splitlines()
    return [each for each in map(json.loads, lines) if each["method"] in methods]


def restart_worker(cluster, name="w1"):
    cluster.kill(name, "worker")
    cluster.start_worker(name)


def wait_for_text(cluster, text, *command):
    """Wait until a command's JSON output, in which lines are not wrapped, contains the text."""

    def read():
        return str(json.loads(cluster.cli(*command, "-o", "json", check=False) or "{}"))

    until(f"`{' '.join(command)}` says {text!r}", read, holds=lambda output: text in output, seconds=60, step=1)


class Driver:
    """A plugin from tests/support/plugins/, as a process on a host."""

    def __init__(self, host, module, parent):
        self.directory = parent / host.name
        self._host = host
        self._module = module

    def __enter__(self):
        remove_tree(self.directory, ignore_errors=True)
        self.directory.mkdir()
        (self.directory / "calls").touch()
        self.start()
        return self

    def __exit__(self, *error):
        self.kill()
        assert self.calls("violation") == []

    def start(self):
        command = [sys.executable, "-m", f"tests.support.plugins.{self._module}", str(self.directory)]
        self._process = self._host.popen(command, cwd=str(ROOT))

    def kill(self):
        if self._process.poll() is None:
            self._process.kill()
            self._process.wait()

    def calls(self, *methods):
        return calls_in(self.directory, *methods)

    def pause_at(self, *points):
        for point in points:
            (self.directory / point).write_text(point)

    def wait_paused(self):
        """Wait until a call hangs, and return its point."""
        marker = self.directory / "paused"
        until("the driver has paused", marker.exists, holds=bool, seconds=60)
        point = marker.read_text()
        marker.unlink()
        return point


class Storage:
    """Installs the CSI driver on w2, creates volumes, and attaches them as external-attacher does."""

    def __init__(self, cluster, here, directory):
        self.directory = directory
        self._api = cluster.api
        self._here = here
        self._stopping = threading.Event()
        self._attacher = threading.Thread(target=self._attach_continuously)

    def __enter__(self):
        spec = {
            "podInfoOnMount": True,
            "volumeLifecycleModes": ["Persistent", "Ephemeral"],
            "tokenRequests": [{"audience": "vault"}],
        }
        self._api.request("POST", f"{STORAGE}/csidrivers", {"metadata": {"name": NAME}, "spec": spec})
        (self.directory / "w2").mkdir()
        Space(self._api, "kube-system").create(self._driver_pod())
        until(
            "the driver has registered",
            lambda: self._api.get(f"{STORAGE}/csinodes/w2")["spec"]["drivers"],
            holds=bool,
            seconds=60,
        )
        self._attacher.start()
        return self

    def __exit__(self, *error):
        self._stopping.set()
        self._attacher.join()
        assert calls_in(self.directory / "w2", "violation") == []

    def create_volume(self, name, csi=None, **spec):
        source = {"driver": NAME, "volumeHandle": name, **(csi or {})}
        spec = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "16Mi"}, "csi": source, **spec}
        self._api.request("POST", VOLUMES, {"metadata": {"name": name}, "spec": spec})

    def delete_claims(self):
        """Delete a test's pods and claims, so that no later test backs them up."""
        for kind in ("Pod", "PersistentVolumeClaim"):
            for each in self._here.objects(kind):
                with contextlib.suppress(Refused):
                    self._here.delete(kind, each["metadata"]["name"])

    def create_claim(self, name, csi=None, mode="Filesystem", **spec):
        self.create_volume(name, csi, volumeMode=mode, **spec)
        self._here.create(claim(name, storageClassName="", volumeName=name, volumeMode=mode))

    def resize(self, name, size):
        """Do what external-resizer does before the node's part."""
        self._api.request("PATCH", f"{VOLUMES}/{name}", {"spec": {"capacity": {"storage": size}}}, media_type=MERGE)
        status = {"allocatedResourceStatuses": {"storage": "NodeResizePending"}}
        self._api.request(
            "PATCH", self._here.path("PersistentVolumeClaim", name, "status"), {"status": status}, media_type=MERGE
        )

    def attached_to(self, name):
        specs = (each["spec"] for each in self._api.items(f"{STORAGE}/volumeattachments"))
        return [each["nodeName"] for each in specs if each["source"]["persistentVolumeName"] == name]

    def _driver_pod(self):
        """Return a pod that runs the driver with this machine's Python."""
        paths = sorted({"/usr", "/lib", "/lib64", sys.base_prefix, sys.prefix, str(ROOT), str(self.directory)})
        shared = {f"host-{number}": path for number, path in enumerate(paths) if Path(path).exists()}
        mounts = [mount(name, path) for name, path in shared.items()]
        for name in ("pods", "plugins", "plugins_registry"):
            shared[name.replace("_", "-")] = f"/var/lib/kubelet/{name}"
            mounts.append(mount(name.replace("_", "-"), f"/var/lib/kubelet/{name}", mountPropagation="Bidirectional"))
        script = f"cd {ROOT} && exec {sys.executable} -m tests.support.plugins.csi_driver {self.directory}/w2"
        main = container(script, volumeMounts=mounts, securityContext={"privileged": True})
        volumes = [{"name": name, "hostPath": {"path": path, "type": "Directory"}} for name, path in shared.items()]
        return pod("csi-driver", main, volumes=volumes, nodeName="w2", tolerations=[{"operator": "Exists"}])

    def _attach_continuously(self):
        while not self._stopping.wait(0.2):
            with contextlib.suppress(Refused, Unreachable):
                for each in self._api.items(f"{STORAGE}/volumeattachments"):
                    self._reconcile(each)

    def _reconcile(self, attachment):
        path = f"{STORAGE}/volumeattachments/{attachment['metadata']['name']}"
        if "deletionTimestamp" in attachment["metadata"]:
            self._api.request("PATCH", path, {"metadata": {"finalizers": []}}, media_type=MERGE)
        elif not attachment["status"]["attached"]:
            self._api.request("PATCH", path, {"metadata": {"finalizers": ["external-attacher/test"]}}, media_type=MERGE)
            status = {"attached": True, "attachmentMetadata": {"node": attachment["spec"]["nodeName"]}}
            self._api.request("PATCH", f"{path}/status", {"status": status}, media_type=MERGE)
