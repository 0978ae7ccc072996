"""Build the commands that fix or diagnose a pod. Pure.

``workload`` is the pod's top-level owner, such as ``deployment default/web``. A fix must change that object, because a
change to the pod is lost when the pod is replaced.
"""

from __future__ import annotations

import math
import re
import shlex

from orchestr8.api.machinery import quantity
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.errors import says_disk_is_full
from orchestr8.limits import MIB
from orchestr8.problems import subject_of

_ROLLING_KINDS = ("deployment", "statefulset", "daemonset")  # other kinds keep their pods when the template changes
_UNREACHABLE = ("connection refused", "no such host", "timeout", "unreachable", "no route to host", "sent nothing for")
_DENIED = ("unauthorized", "denied", "authentication")
_MISSING_OBJECT = re.compile(r'\b(secret|configmap) "([a-z0-9][a-z0-9.-]*)" not found')
_LOAD = "orchestr8 image load FILE"


def startup_remedy(pod: Pod, workload: str, container: str, reason: str, message: str) -> str:
    """Return the remedy for a pod or container that is waiting with this reason and message."""
    lower = message.lower()
    if says_disk_is_full(message):
        return f"free up disk space on node {pod.spec.node_name}; the pod then starts automatically"
    if reason == "ErrImageNeverPull":
        return _LOAD
    if reason == "InvalidImageName":
        return _image_remedy(pod, workload, container, "")
    if reason in ("ErrImagePull", "ImagePullBackOff"):
        if any(word in lower for word in _DENIED):
            return _image_remedy(pod, workload, container, "; a private image needs spec.imagePullSecrets")
        if any(words in lower for words in _UNREACHABLE):
            return f"make sure that node {pod.spec.node_name} can reach the registry, or run: {_LOAD}"
        return _image_remedy(pod, workload, container, f"; for a local image: {_LOAD}")
    if "the attacher of" in message:
        return "orchestr8 get pods -A  # the driver's controller pod must be running"
    if any(words in message for words in ("CSI driver", "DRA driver", "device plugin", "NFS server")):
        return driver_remedy(pod.spec.node_name or "", message)
    if missing := _MISSING_OBJECT.search(message):
        words = "secret generic" if missing[1] == "secret" else "configmap"
        return (
            f"orchestr8 create {words} {shlex.quote(missing[2])} -n {pod.metadata.namespace} --from-literal=KEY=VALUE"
        )
    return f"orchestr8 describe pod {pod_arguments(pod)}"


def driver_remedy(node: str, message: str = "") -> str:
    if "CDI file" in message:
        return "fix or regenerate the file, or upgrade Podman"
    if "NFS server" in message:
        return f"make sure that the server is running, and that it exports the path to node {node}"
    return (
        f"orchestr8 get pods -A --field-selector spec.nodeName={shlex.quote(node)}  # then read the logs of the "
        "driver's pod"
    )


def memory_remedy(pod: Pod, workload: str, container: str) -> str:
    """Return the remedy for a container that was killed for lack of memory."""
    spec = next((each for each in (*pod.spec.containers, *pod.spec.init_containers) if each.name == container), None)
    limit = spec.resources.limits.get("memory") if spec is not None and spec.resources is not None else None
    if not limit:
        return "set resources.requests.memory to what the container needs, so that its node reserves that much"
    if subject_of(workload).kind not in _ROLLING_KINDS:
        return manifest_remedy(workload, "raise resources.limits.memory")
    doubled = math.ceil(2 * quantity.memory_bytes(limit) / MIB)
    command = _set_command(pod, workload, "resources", f"-c {container} --limits=memory={doubled}Mi")
    return f"{command}  # also raise resources.limits.memory in the manifest"


def scale_up_remedy(deployment: Deployment) -> str:
    meta = deployment.metadata
    return f"orchestr8 scale deploy/{shlex.quote(meta.name)} --replicas 1 -n {meta.namespace}"


def manifest_remedy(workload: str, change: str) -> str:
    """Return how to make a change that needs new pods."""
    kind = subject_of(workload).kind
    if kind in ("pod", "job"):  # their specs are immutable
        return f"{change}, delete the {kind} and apply the manifest again"
    leftover = "" if kind in _ROLLING_KINDS else f", then delete the {'job' if kind == 'cronjob' else 'pod'}"
    return f"{change} and apply the manifest again{leftover}"


def pod_arguments(pod: Pod, container: str = "") -> str:
    """Return the arguments that select the pod. The reader's default namespace may be any, so it is always named."""
    several = len(pod.spec.containers) + len(pod.spec.init_containers) > 1
    option = f" -c {shlex.quote(container)}" if container and several else ""
    return f"{shlex.quote(pod.metadata.name)}{option} -n {pod.metadata.namespace}"


def _image_remedy(pod: Pod, workload: str, container: str, alternative: str) -> str:
    kind = subject_of(workload).kind
    if kind == "pod":  # the image is one of the few fields of a pod that can be changed
        return f"fix the image name and apply the manifest again{alternative}"
    if kind not in _ROLLING_KINDS:
        return manifest_remedy(workload, "fix the image name") + alternative
    command = _set_command(pod, workload, "image", f"{container}=IMAGE")
    return f"{command}  # or fix the image name and apply the manifest again{alternative}"


def _set_command(pod: Pod, workload: str, field: str, arguments: str) -> str:
    subject = subject_of(workload)
    target = f"{shlex.quote(subject.kind)}/{shlex.quote(subject.name)}"
    return f"orchestr8 set {shlex.quote(field)} {target} -n {subject.namespace} {arguments}"
