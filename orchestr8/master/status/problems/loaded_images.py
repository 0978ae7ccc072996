"""Detect built and loaded images that no node has, or that have no backup. Pure."""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Iterator
from shlex import quote

import msgspec

from orchestr8.api.images.loaded_image import FAILED, LoadedImage
from orchestr8.api.pods.pod import Pod
from orchestr8.master.volume_rules import image_backups as backups
from orchestr8.master.volume_rules.backup_target import read_target
from orchestr8.problems import Problem, subject_of
from orchestr8.store.view import View

_BUILT_NAME = re.compile(r"localhost/(?P<namespace>[a-z0-9-]+)/(?P<name>[a-z0-9._-]+):[0-9a-f]{16}(-[0-9a-f]+)?")
_PULL_REASONS = ("ErrImagePull", "ImagePullBackOff")


def loaded_image_problems(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield the problems of the images in use. An image that only a rollback needs may be lost without harm."""
    for image in view.list(LoadedImage):
        problem = image_problem(view, image)
        if problem is not None and (backups.is_current(view, image) or not backups.is_missing(view, image)):
            yield problem


def image_problem(view: View, image: LoadedImage) -> Problem | None:
    name, record = next(iter(image.spec.names), image.metadata.name), backups.read_image_record(view)
    error, has_target, subject = record.error_of(image), read_target(view) is not None, f"image {name}"
    if backups.is_missing(view, image):
        if not has_target or not (record.has_backup(image) or backups.is_used(view, image)):
            error = "it has no backup"
        elif not backups.capable_nodes(view):
            error = "no node can restore it from the backup target"
        elif not error:
            cause = "no ready node has the image; it is being restored from the backup target"
            return Problem(reason="ImageRestoring", cause=cause, hurts=subject, remedy="wait: orchestr8 image list")
        cause = f"no ready node has the image: {error}"
        return Problem(reason="ImageMissing", cause=cause, hurts=subject, remedy=_replacement(name))
    if not has_target or record.has_backup(image) or not backups.is_used(view, image):
        return None
    if not backups.capable_nodes(view):
        error, remedy = (
            "no ready node can back up images",
            "orchestr8 doctor --all  # a node needs restic 0.18 or newer",
        )
    elif error:
        remedy = "orchestr8 backup target show  # the backup is retried automatically"
    else:
        error, remedy = "it is being copied to the backup target", "wait: orchestr8 image list"
    return Problem(
        reason="ImageNotBackedUp", cause=f"the image has no backup yet: {error}", hurts=subject, remedy=remedy
    )


def missing_image_problem(view: View, name: str, namespace: str, node: str = "") -> Problem | None:
    """Return why a pod cannot get a built or loaded image, on any node or on ``node``. Other images need a pull."""
    image = next((each for each in view.list(LoadedImage) if backups.is_named(each, name)), None)
    if image is None:
        if not _BUILT_NAME.fullmatch(name):
            return None
        cause, remedy = "the cluster no longer has this built image", _replacement(name)
    elif not image.is_usable_in(namespace):
        cause = "it is private to another namespace" if image.namespaces else "its namespace was deleted"
        remedy = f"orchestr8 image share {quote(name)}  # lets every namespace use it; or build the image again here"
    elif backups.is_missing(view, image):
        return image_problem(view, image)
    elif failure := next((each for each in image.status.nodes if (each.node, each.state) == (node, FAILED)), None):
        cause, remedy = f"{node} cannot load it: {failure.message}", "orchestr8 image list"
    else:
        return None
    return Problem(reason="ImageMissing", cause=cause, hurts=f"image {name}", remedy=remedy)


def explain_failed_pull(view: View, pod: Pod, workload: str, problem: Problem) -> Problem:
    """Correct a pod's problem if the image that it cannot pull is a built or loaded one, which is in no registry."""
    if problem.reason not in _PULL_REASONS:
        return problem
    specs = {each.name: each.image or "" for each in (*pod.spec.init_containers, *pod.spec.containers)}
    container = problem.cause.removeprefix("container ").partition(":")[0]
    name = specs.get(container, "")
    if (found := missing_image_problem(view, name, pod.metadata.namespace)) is None:
        return problem
    why, remedy = found.cause, found.remedy
    owner, built = subject_of(workload), _BUILT_NAME.fullmatch(name)
    if built and remedy == _replacement(name) and (owner.kind, owner.name) != ("deployment", built["name"]):
        remedy += f"; then give {workload} the new image's name"
    cause = f"container {container}: the image {name} is missing: {why}"
    return msgspec.structs.replace(problem, cause=cause, remedy=remedy)


def _replacement(name: str) -> str:
    if built := _BUILT_NAME.fullmatch(name):
        return (
            f"orchestr8 deploy DIRECTORY --name {quote(built['name'])} -n {built['namespace']}  # builds it again; "
            f"for a Compose project: orchestr8 compose up --build -n {built['namespace']}"
        )
    return f"orchestr8 image load FILE --name {quote(name)}"
