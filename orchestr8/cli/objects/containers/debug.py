"""The `debug` command, which inspects a pod or node with a temporary container.

It sends the same requests as `kubectl debug`. Source: Kubernetes, "Debug Running Pods".
"""

from __future__ import annotations

import random
import string
from shlex import quote
from typing import Any

import click

from orchestr8.api.well_known import NODE_DEBUGGER_PREFIX
from orchestr8.cli.objects.containers.exec import attach_to
from orchestr8.cli.objects.workloads.pods import Pod, wait_started
from orchestr8.cli.options.arguments import parse_pairs
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.http import STRATEGIC
from orchestr8.errors import BadRequest, Forbidden

_WAIT_SECONDS = 300
# The security context for each --profile.
_PROFILES: dict[str, dict[str, Any]] = {
    "general": {"capabilities": {"add": ["SYS_PTRACE"]}},
    "baseline": {},
    "restricted": {
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "runAsNonRoot": True,
        "seccompProfile": {"type": "RuntimeDefault"},
    },
    "netadmin": {"capabilities": {"add": ["NET_ADMIN", "NET_RAW"]}},
    "sysadmin": {"privileged": True},
}
_TOLERATE_ALL = [{"operator": "Exists"}]


@click.command(
    epilog="""\b
Examples:
  # Open a shell that can see the processes of the container app
  orchestr8 debug -it web-7d9f --image=busybox --target=app -- sh
  # Debug a copy of the pod
  orchestr8 debug -it web-7d9f --image=busybox --copy-to=web-debug
  # Debug a node; its file system is mounted at /host
  orchestr8 debug -it node/w1 --image=busybox
  # Get the capabilities to inspect and change the pod's network
  orchestr8 debug -it web-7d9f --image=netshoot --profile=netadmin
"""
)
@click.argument("what", metavar="POD | node/NAME", shell_complete=complete_names("pods"))
@click.argument("command", nargs=-1, type=click.UNPROCESSED, metavar="-- COMMAND...")
@click.option("--image", metavar="IMAGE", required=True, help="Image of the debug container.")
@click.option("-c", "--container", "name", metavar="NAME", help="Name of the debug container.")
@click.option("--target", metavar="NAME", help="Share the process namespace of this container.")
@click.option("--copy-to", metavar="NAME", help="Create a copy of the pod with this name and debug that.")
@click.option(
    "--share-processes/--no-share-processes",
    "share",
    default=True,
    help="Share the process namespace between the containers of the copy.",
)
@click.option(
    "--profile",
    type=click.Choice(tuple(_PROFILES)),
    help="Security profile; default: general, or baseline if the namespace forbids that.",
)
@click.option("--env", multiple=True, metavar="NAME=VALUE", help="Environment variable of the container.")
@click.option(
    "--image-pull-policy", type=click.Choice(("Always", "IfNotPresent", "Never")), help="When to pull the image."
)
@click.option("-q", "--quiet", is_flag=True, help="Print only the output of the container.")
@click.option(
    "-i", "--stdin", "with_stdin", is_flag=True, help="Pass standard input to the container, and attach to it."
)
@click.option("-t", "--tty", is_flag=True, help="Allocate a terminal.")
@with_cluster
def debug(
    cluster: Cluster,
    what: str,
    command: tuple[str, ...],
    image: str,
    name: str | None,
    target: str | None,
    copy_to: str | None,
    share: bool,
    profile: str | None,
    env: tuple[str, ...],
    image_pull_policy: str | None,
    quiet: bool,
    with_stdin: bool,
    tty: bool,
) -> None:
    """Debug a pod or node with a temporary container."""
    kind, _, object_name = what.rpartition("/")
    suffix = "".join(random.choices(string.ascii_lowercase + string.digits, k=5))
    container: dict[str, Any] = {
        "name": name or f"debugger-{suffix}",
        "image": image,
        "stdin": with_stdin,
        "tty": tty,
        "terminationMessagePolicy": "File",
    }
    optional_fields = {
        "command": list(command),
        "env": [{"name": name, "value": value} for name, value in parse_pairs(env).items()],
        "imagePullPolicy": image_pull_policy,
        "securityContext": _PROFILES[profile or "general"],
    }
    container |= {field: value for field, value in optional_fields.items() if value}

    def add() -> Pod:
        return _add_container(cluster, (kind, object_name, suffix), container, target, copy_to, share=share)

    try:
        pod = add()
    except Forbidden as error:
        if profile or "PodSecurity" not in error.message:
            raise
        echo("this namespace forbids tracing processes: continuing with --profile=baseline", err=True)
        del container["securityContext"]
        pod = add()
    if not quiet:
        echo(f"container {container['name']} in pod {pod['metadata']['name']}", err=True)
    if with_stdin:
        name = str(pod["metadata"]["name"])
        pod, terminated = wait_started(cluster, name, container["name"], _WAIT_SECONDS)
        if terminated is not None:
            raise BadRequest(
                f"container {container['name']} has already exited ({terminated.get('reason')}, exit code "
                f"{terminated.get('exitCode')}): see "
                f"orchestr8 logs {quote(name)} -c {quote(container['name'])} -n {cluster.namespace}"
            )
        raise SystemExit(attach_to(cluster, pod, container["name"], with_stdin=True, tty=tty))


def _add_container(
    cluster: Cluster,
    where: tuple[str, str, str],
    container: dict[str, Any],
    target: str | None,
    copy_to: str | None,
    *,
    share: bool,
) -> Pod:
    """Add the debug container and return its pod.

    ``where`` holds the kind and name that the user gave, and a suffix for the name of a new pod.
    """
    kind, object_name, suffix = where
    if kind in ("node", "nodes", "no"):
        if target or copy_to:
            raise BadRequest("--target and --copy-to cannot be used with a node")
        return _create(cluster, node_debug_pod(object_name, container, f"{NODE_DEBUGGER_PREFIX}{object_name}-{suffix}"))
    if kind not in ("", "pod", "pods", "po"):
        raise BadRequest("the target must be POD or node/NAME")
    if copy_to:
        original = cluster.get(ResourceRef(cluster.find("pods"), object_name))
        return _create(cluster, debug_copy(original, container, copy_to, share=share))
    if target:
        container["targetContainerName"] = target
    path = cluster.path(ResourceRef(cluster.find("pods"), object_name), "ephemeralcontainers")
    body = {"spec": {"ephemeralContainers": [container]}}
    updated: Pod = cluster.api.request("PATCH", path, body, content_type=STRATEGIC).json()
    return updated


def node_debug_pod(node: str, container: dict[str, Any], name: str) -> Pod:
    """Return a pod that shares the node's namespaces and mounts its file system."""
    mounted = {**container, "volumeMounts": [{"name": "host-root", "mountPath": "/host"}]}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name[:63]},
        "spec": {
            "nodeName": node,
            "hostNetwork": True,
            "hostPID": True,
            "hostIPC": True,
            "restartPolicy": "Never",
            "tolerations": _TOLERATE_ALL,
            "containers": [mounted],
            "volumes": [{"name": "host-root", "hostPath": {"path": "/"}}],
        },
    }


def debug_copy(pod: Pod, container: dict[str, Any], name: str, *, share: bool) -> Pod:
    """Return a copy of a pod with the container added.

    The copy has no labels, so it receives no traffic. It also has no probes and is scheduled afresh.
    """
    spec = {key: value for key, value in pod["spec"].items() if key not in ("nodeName", "ephemeralContainers")}
    without_probes = [
        {key: value for key, value in each.items() if not key.endswith("Probe")}
        for each in spec.get("containers") or ()
    ]
    changes: dict[str, Any] = {"containers": [*without_probes, container], "shareProcessNamespace": share}
    annotations = (pod["metadata"].get("annotations") or {}).copy()
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, **({"annotations": annotations} if annotations else {})},
        "spec": {**spec, **changes},
    }


def _create(cluster: Cluster, pod: Pod) -> Pod:
    created: Pod = cluster.api.request("POST", cluster.find("pods").path(cluster.namespace), pod).json()
    return created
