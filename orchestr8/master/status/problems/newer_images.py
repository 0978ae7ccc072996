"""Detect containers whose tag now points to a different image, using the nodes' registry checks. Pure."""

from __future__ import annotations

import contextlib
import datetime as dt
import shlex
from collections import defaultdict
from collections.abc import Iterator, Mapping

import msgspec

from orchestr8.api.cluster.image_settings import NewestImage
from orchestr8.api.cluster.node import Node
from orchestr8.api.images.names import InvalidImageName, complete, normalize
from orchestr8.api.pods.pod import Pod
from orchestr8.master.state import cluster_settings
from orchestr8.master.status.problems.owners import top_owner
from orchestr8.problems import Problem
from orchestr8.store.view import View

_SET_IMAGE_KINDS = ("cronjob", "daemonset", "deployment", "pod", "statefulset")


def newer_images(view: View, now: dt.datetime) -> list[Problem]:
    """Return one problem per workload, each naming one of the workload's images."""
    if not cluster_settings.cluster_settings(view).spec.images.check_for_newer:
        return []
    return view.derived(frozenset({"Node", "Pod"}), _workload_problems)


def _workload_problems(view: View) -> list[Problem]:
    newest = {
        node.metadata.name: {normalize(each.name): each for each in node.status.newest_images}
        for node in view.list(Node)
    }
    groups: dict[str, list[Problem]] = defaultdict(list)
    for pod in view.list(Pod):
        if not pod.has_finished and (known := newest.get(pod.spec.node_name or "")):
            for problem in {each.reason: each for each in _pod_problems(view, pod, known)}.values():
                groups[problem.id].append(problem)
    return [msgspec.structs.replace(group[0], pods=len(group)) for group in groups.values()]


def _pod_problems(view: View, pod: Pod, known: Mapping[str, NewestImage]) -> Iterator[Problem]:
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    running = {each.name: (each.image_id or "").partition("@")[2] for each in statuses}
    for container in (*pod.spec.init_containers, *pod.spec.containers):
        with contextlib.suppress(InvalidImageName):
            newest, digest = known.get(complete(container.image or "")), running.get(container.name)
            if newest is not None and digest and digest not in newest.digests:
                yield _problem(top_owner(view, pod), container.name, container.image or "", newest)


def _problem(hurts: str, container: str, image: str, newest: NewestImage) -> Problem:
    if not newest.digests:
        cause = f"cannot check for a newer {image}: {newest.error}"
        remedy = (
            "orchestr8 edit clustersettings cluster  # in spec.registries, set the registry's CA, credentials "
            "or insecure"
        )
        return Problem(reason="ImageNotChecked", cause=cause, hurts=hurts, remedy=remedy)
    cause, pinned = f"the registry has a newer {image}", f"{image}@{newest.digests[0]}"
    problem = Problem(
        reason="NewerImage", cause=cause, hurts=hurts, remedy=f"change the image to {pinned}", lasting=True
    )
    subject = problem.subject
    if subject.kind not in _SET_IMAGE_KINDS:
        return problem
    target = f"{shlex.quote(subject.kind)}/{shlex.quote(subject.name)}"
    command = f"orchestr8 set image {target} -n {subject.namespace} {shlex.quote(container)}={shlex.quote(pinned)}"
    return msgspec.structs.replace(problem, remedy=command)
