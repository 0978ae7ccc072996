"""A cluster installed on a VM by following the README, with kubectl helpers.

kubectl and curl run on this machine inside the VMs' network namespace, which avoids the cost of emulation.
"""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from tests.cluster import manifests
from tests.cluster.images import archives
from tests.cluster.lab import images as container_images
from tests.install import dist, readme
from tests.vm import images, qemu
from tests.vm.qemu import Vm, until

Object = dict[str, Any]

# Loaded as docker.io/library/busybox:1. The VMs reach no registry, so no pod starts unless the name is normalised.
BUSYBOX = "docker.io/busybox:1"
RESTRICTED = {
    "allowPrivilegeEscalation": False,
    "readOnlyRootFilesystem": True,
    "runAsNonRoot": True,
    "runAsUser": 65534,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}
FOREVER = "trap 'exit 0' TERM; sleep 9999 & wait"

_KUBECTL = Path(sys.executable).with_name("kubectl")
_HANDSHAKE_TIMEOUT = "Unable to connect to the server: net/http: TLS handshake timeout"
_CURL = ("curl", "--silent", "--noproxy", "*", "--max-time", "60")


def container(script: str = FOREVER, *, name: str = "main", **fields: Any) -> Object:
    return manifests.container(script, name=name, image=BUSYBOX, **fields)


def web_container(**fields: Any) -> Object:
    """Return an HTTP server on port 8080, whose page /cgi-bin/who prints the pod's name."""
    return container(f"httpd -p 8080 -h /www; {FOREVER}", **fields)


def is_ready(item: Object) -> bool:
    conditions = item["status"].get("conditions", ())
    return any((each["type"], each["status"]) == ("Ready", "True") for each in conditions)


@contextlib.contextmanager
def installed(release: str, architecture: str) -> Iterator[Cluster]:
    """Boot a VM, copy the binary to it, and run the README's first command."""
    image, binary = images.build(release, architecture), dist.built(architecture)
    with qemu.network() as network, qemu.booted(network, image) as vm, installed_on(vm, binary) as cluster:
        yield cluster


@contextlib.contextmanager
def installed_on(vm: Vm, binary: Path) -> Iterator[Cluster]:
    vm.copy(binary, "/root/orchestr8")
    done = vm.attempt(f"{first_command()} 2>&1")
    assert done.returncode == 0, f"{done.stdout}\n{vm.diagnostics()}"
    with contextlib.closing(Cluster(vm, done.stdout)) as cluster:
        yield cluster


def first_command() -> str:
    (command,), *_ = readme.blocks("One host")
    return command


class Cluster:
    """The cluster whose first host is ``vm``. ``install_output`` is what the first command printed."""

    def __init__(self, vm: Vm, install_output: str) -> None:
        self.vm = vm
        self.install_output = install_output
        directory = vm.network.directory
        (directory / "kubeconfig").write_text(vm.run("cat .kube/config"))
        self._kubectl = [_KUBECTL, f"--kubeconfig={directory}/kubeconfig", f"--cache-dir={directory}/kubectl"]
        self._kubectl.append(f"--server=https://{vm.address}:6443")  # the host's own kubeconfig names 127.0.0.1
        # Polling goes through one connection, because a TLS handshake each second would slow the VM down.
        proxy = vm.network.command("setpriv", "--pdeathsig=KILL", *self._kubectl, "proxy", "--port=8080")
        self._proxy = subprocess.Popen(proxy, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def close(self) -> None:
        self._proxy.kill()
        self._proxy.wait()

    def load_busybox(self) -> None:
        archive = self.vm.network.directory / "busybox.tar"
        archives.oci(archive, container_images.web(), "docker.io/library/busybox:1")
        self.vm.copy(archive, "/root/busybox.tar")

        def is_loaded() -> bool:
            """Retry as the error advises: on an overloaded host the worker may be reconnecting to its master."""
            done = self.vm.attempt("orchestr8 image load busybox.tar")
            assert done.returncode == 0 or "is not connected to any master" in done.stderr, done.stderr
            return done.returncode == 0

        until("the image is loaded", is_loaded)

    def kubectl(self, *arguments: str, input: str = "", check: bool = True) -> str:
        def connect() -> subprocess.CompletedProcess[str] | None:
            """kubectl allows a handshake a fixed ten seconds, which is too short for a busy emulated VM."""
            done = self.vm.network.run(*self._kubectl, *arguments, input=input, check=False)
            return None if self.vm.is_emulated and _HANDSHAKE_TIMEOUT in done.stderr else done

        done = until("kubectl completes its TLS handshake", connect)
        assert not check or done.returncode == 0, f"kubectl {arguments} failed:\n{done.stdout}{done.stderr}"
        return done.stdout.strip()

    def apply(self, *objects: Object) -> None:
        listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
        self.kubectl("apply", "--validate=false", "-f", "-", input=listed)

    def configure(self, **spec: Any) -> None:
        self.kubectl("patch", "clustersettings", "cluster", "--type=merge", "-p", json.dumps({"spec": spec}))

    def list(self, resource: str, namespace: str = "default", **query: str) -> list[Object]:
        """List nodes or pods, retrying while the API is unavailable."""
        path = resource if resource == "nodes" else f"namespaces/{namespace}/{resource}"
        request = [*_CURL, "--fail", f"http://127.0.0.1:8080/api/v1/{path}?{urlencode(query)}"]
        answer = until("the API answers", lambda: self.vm.network.run(*request, check=False).stdout)
        return list(json.loads(answer)["items"])

    def pod_when(self, name: str, holds: Callable[[Object], object] = is_ready) -> Object:
        def found() -> Object | None:
            return next(filter(holds, self.list("pods", fieldSelector=f"metadata.name={name}")), None)

        return until(f"pod {name} satisfies {holds.__name__}", found)

    def ready_pods(self, app: str, count: int) -> list[Object]:
        """Wait until exactly ``count`` pods have this label, and all are ready."""

        def found() -> list[Object]:
            pods = self.list("pods", labelSelector=f"app={app}")
            return pods if len(pods) == count and all(map(is_ready, pods)) else []

        return until(f"{count} pods of {app} are ready", found)

    def output_of(self, pod: Object) -> str:
        """Run a pod until it succeeds, and return the log of its first container."""
        name = pod["metadata"]["name"]
        self.apply({**pod, "spec": {**pod["spec"], "restartPolicy": "Never"}})
        ended = self.pod_when(name, has_finished)
        log = self.kubectl("logs", name)
        assert ended["status"]["phase"] == "Succeeded", f"{log}\n{ended['status']}"
        return log

    def get(self, port: int, path: str = "/", host: str = "") -> tuple[int, str]:
        """Return the status and body of one HTTP request to the VM, on a new connection. Status 0 means no response."""
        options = ["--write-out", "%{http_code}", *(["--header", f"Host: {host}"] if host else [])]
        output = self.vm.network.run(*_CURL, *options, f"http://{self.vm.address}:{port}{path}", check=False).stdout
        return int(output[-3:]), output[:-3]

    def problems(self) -> list[str]:
        """Return the problem reasons from `orchestr8 status`, except SlowDisk, which emulation causes."""
        listed = json.loads(self.vm.attempt("orchestr8 status -o json").stdout)["problems"]
        return [each["reason"] for each in listed if each["reason"] != "SlowDisk"]

    def wait_until_started(self) -> None:
        """Wait until the node has reported that it is ready since the VM last booted."""
        boot_id = self.vm.run("cat /proc/sys/kernel/random/boot_id")

        def ready_boot_ids() -> list[str]:
            return [node["status"]["nodeInfo"]["bootID"] for node in self.list("nodes") if is_ready(node)]

        until("the node is ready after the boot", lambda: boot_id in ready_boot_ids())

    def cgroup_of(self, pod: Object, index: int = 0) -> str:
        """Return the directory of the systemd scope of one of the pod's containers."""
        container_id = pod["status"]["containerStatuses"][index]["containerID"].removeprefix("podman://")
        return self.vm.run(f"find /sys/fs/cgroup -name libpod-{container_id}.scope | grep .")

    def delete_workloads(self) -> None:
        kinds = "deployments,pods,ingresses,networkpolicies,persistentvolumeclaims"
        self.kubectl("delete", kinds, "--all", "--wait=false")
        self.kubectl("delete", "services", "--field-selector=metadata.name!=kubernetes")
        until("all pods are deleted", lambda: not self.list("pods"))


def has_finished(pod: Object) -> bool:
    return pod["status"].get("phase") in ("Succeeded", "Failed")
