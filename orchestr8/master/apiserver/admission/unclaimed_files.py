"""Refuse to replace an application's containers while they have files in a VOLUME without a claim.

Version 0.3 gave such a path no claim, and neither does `set image`. Only a release can carry the files over.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import suppress
from shlex import quote
from typing import Any

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.followers import FOLLOWS
from orchestr8.applications.image_volumes import candidate_names, ephemeral_paths
from orchestr8.applications.objects import APPLICATION_LABEL, main_container
from orchestr8.errors import Conflict, Orchestr8Error
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import ACTING_OPERATION, ACTING_RELEASE
from orchestr8.master.apiserver.deps import ApiDeps, FeatureDeps
from orchestr8.master.state.object_state import is_active, pods_of
from orchestr8.rpc.methods.volumes import ANONYMOUS_LIST, AnonymousQuery, AnonymousVolume
from orchestr8.store.view import View

_NODE_SECONDS = 15.0


def is_main_deployment(obj: object) -> bool:
    return isinstance(obj, Deployment) and obj.metadata.labels.get(APPLICATION_LABEL) == obj.metadata.name


def workers_of(view: View, main: Deployment) -> list[Deployment]:
    others = view.list(Deployment, main.metadata.namespace)
    return [each for each in others if each.metadata.labels.get(FOLLOWS) == main.metadata.name]


def started_pods(view: View, deployment: Deployment) -> Iterator[Pod]:
    """Yield the pods whose containers can still have files. Those of a node that is down count as lost."""
    for pod in filter(is_active, pods_of(view, deployment)):
        node = view.get(Node, "", pod.spec.node_name or "")
        if pod.status.phase == "Running" and node is not None and node.is_ready:
            yield pod


def container_name(deployment: Deployment) -> str:
    return str(main_container(codec.to_builtins(deployment))["name"])


async def anonymous_volumes(
    deps: FeatureDeps, deployment: Deployment, ignored: Collection[str], node: str = ""
) -> list[tuple[Pod, list[AnonymousVolume] | None]]:
    """Return the pods that have anonymous volumes, and with None those whose node cannot tell."""
    found, container, asked = list[tuple[Pod, list[AnonymousVolume] | None]](), container_name(deployment), set()
    for pod in started_pods(deps.store.view(), deployment):
        revision = tuple(each.uid for each in pod.metadata.owner_references)
        if revision in asked or node not in ("", pod.spec.node_name):
            continue
        query, volumes = AnonymousQuery(pod.metadata.uid, container, tuple(ignored)), None
        with trio.move_on_after(_NODE_SECONDS), suppress(Orchestr8Error, trio.EndOfChannel):
            async with ANONYMOUS_LIST.open_on(deps.sessions, pod.spec.node_name or "", query) as stream:
                volumes = await stream.receive()
        if not volumes:  # the other pods of its revision have the same mounts, or would wait as long
            asked.add(revision)
        if volumes != []:
            found.append((pod, volumes))
    return found


async def describe_endangered(deps: FeatureDeps, main: Deployment, ignored: Collection[str], node: str = "") -> str:
    """Return the problem and its remedy if a pod of the application has such files, or else ""."""
    for deployment in (main, *workers_of(deps.store.view(), main)):
        for pod, volumes in await anonymous_volumes(deps, deployment, ignored, node):
            for path in (each.path for each in volumes or () if each.has_own_files):
                name = main.metadata.name
                carry = f"deploy {name} again with `--volume {quote(candidate_names(name, path)[0])}:{quote(path)}`"
                remedy = carry if deployment is main else save_command(pod, deployment, path)
                return f"{describe_files(pod, path)}. To keep them, {remedy}. {describe_discarding(path)}"
    return ""


def describe_files(pod: Pod, path: str) -> str:
    name = f"{pod.metadata.namespace}/{pod.metadata.name}"
    return f"pod {name} has files in {path}, a VOLUME of its image that has no claim and is deleted with the pod"


def describe_discarding(path: str) -> str:
    return f"If they may be lost, deploy with `--ephemeral-path {quote(path)}`"


def save_command(pod: Pod, deployment: Deployment, path: str) -> str:
    where = f"-n {pod.metadata.namespace}"
    return (
        f"run `orchestr8 cp {where} {quote(pod.metadata.name)}:{quote(path)} ./saved`, and stop the pod with "
        f"`orchestr8 scale deploy/{quote(deployment.metadata.name)} {where} --replicas 0`"
    )


async def check_keeps_files(deps: ApiDeps, old: Any, new: Any, identity: Identity, *, dry_run: bool) -> None:
    """Raise Conflict. Another operation is refused only in its dry run, because later it must be able to finish.

    A release and its preview pass, because the release carries the files over.
    """
    if not is_main_deployment(old) or new.spec.template == old.spec.template or deps.real is not None:
        return
    operations = identity.extra.get(ACTING_OPERATION, ())
    if ACTING_RELEASE in identity.extra or "preview" in operations or (operations and not dry_run):
        return
    if problem := await describe_endangered(deps, old, ephemeral_paths(codec.to_builtins(new))):
        raise Conflict(f"nothing was changed, because {problem}")
