"""Tests that Docker options change only the pods that request them, and grant nothing that Pod Security forbids."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from orchestr8.api.encoding import codec
from orchestr8.api.pods import pod_security
from orchestr8.api.pods.docker_options import container_options, docker_options
from orchestr8.api.pods.pod import Pod
from orchestr8.api.validation.unsupported_fields import find_unsupported
from orchestr8.api.well_known import DOCKER_OPTIONS
from orchestr8.worker.agent.environment import ConfigMissing
from orchestr8.worker.agent.host.volumes import host_paths, image_files
from orchestr8.worker.agent.host.volumes.base import DEVICE, VolumeFailed
from orchestr8.worker.agent.pods import allocation, docker_compatibility
from orchestr8.worker.agent.pods.sandbox_spec import has_docker_resolver, kernel_parameters
from orchestr8.worker.agent.pods.security_context import NodeSecurity, container_security
from orchestr8.worker.runtime.base import Mount

PASSWD = "root:x:0:0::/:/bin/sh\ntoor:x:0:0::/:/bin/sh\nbroken\napp:x:70:71::/:/bin/sh\n"
GROUP = "video:x:44:\nstaff:x:50:app\n"
MOUNTS = [Mount(source="/dev/fuse", target="/dev/f")]


def pod(options: dict | None, container: dict | None = None, **spec: object) -> Pod:
    annotations = {} if options is None else {DOCKER_OPTIONS: json.dumps({"main": options})}
    containers = [{"name": "main", "image": "app", **(container or {})}]
    document = {"metadata": {"name": "a", "annotations": annotations}, "spec": {"containers": containers, **spec}}
    return codec.from_builtins("Pod", document)


def identity(options: dict, **context: object) -> tuple[str, tuple[int, ...]]:
    wanted = pod(options, {"securityContext": context})
    own = container_options(wanted.metadata, "main")
    resolved = docker_compatibility.with_numeric_ids(wanted, wanted.spec.containers[0], own, PASSWD, GROUP)
    security = container_security(*resolved, image_user="", node_security=NodeSecurity(seccomp_dir="/"))
    return security.user, security.groups


def test_names_are_looked_up_unless_the_security_context_has_ids() -> None:
    assert identity({"user": "app", "group": "staff", "groups": ["video"]}, runAsNonRoot=True) == ("70:50", (44,))
    assert identity({"user": "toor"}, runAsUser=5) == ("5", ())


@pytest.mark.parametrize(("user", "why"), [("toor", "would run as root"), ("broken", "not in the image's /etc/passwd")])
def test_a_name_cannot_bypass_run_as_non_root(user: str, why: str) -> None:
    with pytest.raises(ConfigMissing, match=why):
        identity({"user": user}, runAsNonRoot=True)


def test_an_images_files_are_read_only_inside_the_image(tmp_path: Path) -> None:
    (root := tmp_path / "image").mkdir()
    (tmp_path / "outside").write_text("the host's")
    (root / "real").write_text("the image's")
    for name, target in (("absolute", "/real"), ("escaping", "../outside"), ("host", str(tmp_path / "outside"))):
        (root / name).symlink_to(target)
    os.mkfifo(root / "pipe")
    texts = [image_files.read_text(str(root), f"/{name}") for name in ("absolute", "escaping", "host", "pipe", "none")]
    assert texts == ["the image's", "", "", "", ""]


@pytest.mark.parametrize(
    ("volume", "devices"),
    [
        ({"hostPath": {"path": "/dev/fuse"}}, ["/dev/fuse:/dev/f:rw"]),
        ({"emptyDir": {}}, []),
        ({"persistentVolumeClaim": {"claimName": "a"}}, []),
    ],
)
def test_a_device_needs_a_volume_that_baseline_forbids(volume: dict, devices: list[str]) -> None:
    mounts = {"volumeMounts": [{"name": "v", "mountPath": "/dev/f"}]}
    wanted = pod({"devices": {"/dev/f": "rw", "/dev/other": "rwm"}}, mounts, volumes=[{"name": "v", **volume}])
    split = docker_compatibility.split_devices(wanted, wanted.spec.containers[0], MOUNTS)
    assert split == ([] if devices else MOUNTS, devices)
    assert bool(pod_security.violations(wanted.spec, "baseline")) == bool(devices)


def test_a_missing_device_is_not_created(tmp_path: Path) -> None:
    with pytest.raises(VolumeFailed, match="does not exist"):
        host_paths.ensure(str(tmp_path / "ttyUSB0"), DEVICE)


@pytest.mark.parametrize(
    ("options", "name", "spec", "is_allowed"),
    [
        ({}, "net.core.somaxconn", {}, True),
        ({}, "kernel.shmmax", {}, True),
        (None, "net.core.somaxconn", {}, False),
        ({}, "net.core.somaxconn", {"hostNetwork": True}, False),
        ({}, "net/core/somaxconn", {"hostNetwork": True}, False),
        ({}, "kernel.msgmax", {"hostIPC": True}, False),
        ({}, "vm.swappiness", {}, False),
    ],
)
def test_unsafe_sysctls_need_the_options_and_their_own_namespace(options, name: str, spec, is_allowed: bool) -> None:
    wanted = pod(options, securityContext={"sysctls": [{"name": name, "value": "1"}]}, **spec)
    assert allocation.refusal(wanted, [], {}, None)[0] == ("" if is_allowed else "SysctlForbidden")
    assert bool(find_unsupported(wanted)[1]) != is_allowed
    assert find_unsupported(wanted, strict=True)[1] and pod_security.violations(wanted.spec, "baseline")


def test_the_resolver_is_only_in_a_docker_pods_own_network() -> None:
    on_host = pod({}, hostNetwork=True)
    assert [has_docker_resolver(each) for each in (pod({}), pod(None), on_host)] == [True, False, False]
    assert kernel_parameters(on_host) == {} and "route_localnet" not in str(kernel_parameters(pod(None)))


@pytest.mark.parametrize("options", [{"devices": {"/dev/f": "rw\n"}}, {"after": {"a": "soon"}}, {"user": 5}])
def test_invalid_options_are_an_error(options: dict) -> None:
    assert f"{DOCKER_OPTIONS} is invalid" in docker_options(pod(options).metadata).error
