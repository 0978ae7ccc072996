"""The request for the release of an application, and the objects that it leads to. Pure.

The leader runs the release (master/app_releases/). The command line uses the same plan for its checks and dry runs.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Mapping
from typing import Annotated

import msgspec

from orchestr8.api.images.builds import BuildParams, ImageDetails
from orchestr8.api.well_known import CHANGE_CAUSE
from orchestr8.manifests.application import Application, Document
from orchestr8.manifests.application_update import CLAIM, desired_objects, main_container

RELEASE_COMMAND = "orchestr8.io/release-command"  # on a Deployment: the command that each release runs
CHANGE_CAUSE_CHARS = 200
_PLAIN_COMMAND = re.compile(r"(?!(?:cd|eval|exec|exit|export|set|source|\.)(?: |$))[\w./-]+(?: [\w./:@,+=-]+)*")

_Text = Annotated[str, msgspec.Meta(pattern=r"\A[^\x00]*\Z", max_length=4_096)]


class PendingBuild(msgspec.Struct, frozen=True):
    """A build whose context has been uploaded to ``node``. The leader supplies the pod."""

    node: str
    params: BuildParams


class ReleaseRequest(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    """A release. With ``build``, the application's image is the name to give to the result.

    - ``details``: what the client knows about the image.
    - ``release_command``: None keeps the remembered command, and "" removes it.
    - ``timeout_seconds``: the limit of the release command, and again of the rollout.
    """

    application: Application
    details: ImageDetails | None = None
    build: PendingBuild | None = None
    release_command: _Text | None = None
    change_cause: Annotated[str, msgspec.Meta(max_length=CHANGE_CAUSE_CHARS)] = ""
    timeout_seconds: Annotated[float, msgspec.Meta(ge=0, le=7 * 86_400)] = 300.0


class ReleaseResult(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """``site`` is the IngressHostReport of ``host``. ``is_new_site`` means that it did not serve before."""

    image: str
    host: str = ""
    site: Document | None = None
    is_new_site: bool = False


def release_objects(request: ReleaseRequest, live: Mapping[str, Document]) -> list[Document]:
    """Return the objects to create or replace, given the existing ones by kind. Raises as ``desired_objects`` does."""
    objects = desired_objects(request.application, live, request.details.ports if request.details else ())
    deployment, before = deployment_in(objects), live.get("Deployment")
    # These annotations are not part of the template, so changing them restarts nothing.
    annotations = deployment["metadata"].setdefault("annotations", {})
    if request.release_command:
        annotations[RELEASE_COMMAND] = request.release_command
    elif request.release_command is not None:
        annotations.pop(RELEASE_COMMAND, None)
    if request.change_cause:
        annotations[CHANGE_CAUSE] = request.change_cause
    elif before is not None and main_container(before)["image"] != request.application.image:
        annotations.pop(CHANGE_CAUSE, None)  # it describes the previous image
    if not annotations:
        del deployment["metadata"]["annotations"]
    return objects


def deployment_in(objects: list[Document]) -> Document:
    return next(each for each in objects if each["kind"] == "Deployment")


def release_command_of(deployment: Document | None) -> str:
    return str(deployment["metadata"].get("annotations", {}).get(RELEASE_COMMAND, "")) if deployment else ""


def command_pod(deployment: Document, name: str) -> Document:
    """Return a pod that runs the release command once, with the Deployment's image, variables and volumes.

    It has none of the Deployment's labels, so no Service sends it requests.
    """
    template, command = copy.deepcopy(deployment["spec"]["template"]), release_command_of(deployment)
    container = copy.deepcopy(main_container(deployment))
    for field in ("args", "ports", "lifecycle", "startupProbe", "readinessProbe", "livenessProbe"):
        container.pop(field, None)
    # A plain command needs no shell, which some images lack. Nodes would expand $(NAME) and $$.
    words = command.split() if _PLAIN_COMMAND.fullmatch(command) else ["/bin/sh", "-c", command]
    container["command"] = [re.sub(r"\$(?=[$(])", "$$", each) for each in words]
    spec = {key: value for key, value in template["spec"].items() if key != "readinessGates"}
    metadata = {"name": name, "annotations": template["metadata"].get("annotations", {})}
    spec |= {"containers": [container], "restartPolicy": "Never"}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def data_warnings(deployment: Document, live: Mapping[str, Document], details: ImageDetails | None) -> list[str]:
    """Return warnings about data that the planned Deployment does not keep, and about an outage."""
    mounts = [each["mountPath"].rstrip("/") + "/" for each in main_container(deployment).get("volumeMounts", ())]
    warnings = [
        f"the image's VOLUME {path} is emptied at each update. To keep its data, add --volume {path}"
        for path in (details.volumes if details else ())
        if not f"{path}/".startswith(tuple(mounts))
    ]
    if CLAIM in live and not mounts:
        warnings.append(f"the claim {live[CLAIM]['metadata']['name']} is not mounted. To use its data, add --volume")
    spec = deployment["spec"]
    if (
        spec["strategy"]["type"] == "Recreate"
        and spec["template"] != live.get("Deployment", deployment)["spec"]["template"]
    ):
        warnings.append("expect a short outage: the old pod stops first, so that two pods never share a volume")
    return warnings
