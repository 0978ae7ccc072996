"""The request for the release of an application, and the objects that it leads to. Pure.

The leader runs the release (master/applications/). The command line uses the same plan for its checks and dry runs.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Mapping
from typing import Annotated, Literal

import msgspec
from msgspec.structs import replace

from orchestr8.api.application import ApplicationSource, UpdateOptions
from orchestr8.api.cluster.upgrade_gate import Feature
from orchestr8.api.images.builds import ImageDetails
from orchestr8.api.well_known import CHANGE_CAUSE, RESTART_POLICY
from orchestr8.applications.databases import objects as databases
from orchestr8.applications.databases.objects import DatabaseRequest
from orchestr8.applications.dollars import escape_dollars
from orchestr8.applications.facts import ApplicationFacts
from orchestr8.applications.hosts import HostChange, host_warnings
from orchestr8.applications.objects import (
    APPLICATION_LABEL,
    DeployOptions,
    Document,
    check_application,
    set_annotation,
    volume_name,
)
from orchestr8.applications.project_request import PendingBuild, ProjectRequest, UpOptions
from orchestr8.applications.recorded_options import record_options
from orchestr8.applications.update import CLAIM, change_warnings, desired_objects, main_container
from orchestr8.applications.variables import variable_warnings
from orchestr8.errors import BadRequest

RELEASE_COMMAND = "orchestr8.io/release-command"  # on a Deployment: the command that each release runs
RELEASE_WORD = "ORCHESTR8_RELEASE_WORD_"  # starts the variables that hold the words of a hidden command
CHANGE_CAUSE_CHARS = 200
PORT_HINT = "specify the application's HTTP port with --port"
_PLAIN_COMMAND = re.compile(r"(?!(?:cd|eval|exec|exit|export|set|source|\.)(?: |$))[\w./-]+(?: [\w./:@,+=-]+)*")

_Text = Annotated[str, msgspec.Meta(pattern=r"\A[^\x00]*\Z", max_length=4_096)]


class ReleaseRequest(
    msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True, omit_defaults=True
):
    """A release. With ``build``, the application's image is the name to give to the result.

    With a ``project`` or a ``database``, ``application`` has only the name, the host names, the port and the origin.

    - ``source``: what the Application records about the files, for the next `deploy`.
    - ``deleted_data``: what to do if a new claim's name has earlier data.
    - ``details``: what the client knows about the image.
    - ``release_command``: None keeps the remembered command, and "" removes it.
    - ``ignore_rehearsal``: a failed rehearsal is only a warning. No later release inherits this.
    - ``again``: release this version even if it was rolled back, or has failed. No later release inherits this.
    - ``images``: the new image for each tag, in an automatic update. Only the leader sets it.
    - ``timeout_seconds``: the limit of the release command, and again of the rollout.
    """

    application: DeployOptions
    details: ImageDetails | None = None
    build: PendingBuild | None = None
    project: ProjectRequest | None = None
    database: DatabaseRequest | None = None
    source: ApplicationSource | None = None
    deleted_data: Literal["refuse", "restore", "warn", "ignore"] = "ignore"
    release_command: _Text | None = None
    ignore_rehearsal: bool = False
    again: bool = False
    updates: UpdateOptions = UpdateOptions()
    images: dict[str, str] = {}
    change_cause: Annotated[str, msgspec.Meta(max_length=CHANGE_CAUSE_CHARS)] = ""
    timeout_seconds: Annotated[float, msgspec.Meta(ge=0, le=7 * 86_400)] = 300.0

    @property
    def up(self) -> UpOptions | None:
        return self.project.up if self.project else None

    @property
    def pending_builds(self) -> list[PendingBuild]:
        services = self.project.builds.values() if self.project else ()
        return list(filter(None, (self.build, *(each.pending for each in services))))

    @property
    def new_features(self) -> list[Feature]:
        """Return the features of this request that masters of the previous release lack."""
        uses = {
            Feature.RELEASE_AGAIN: self.again,
            Feature.EPHEMERAL_PATHS: self.application.ephemeral_paths is not None,
            Feature.RESOURCE_LIMITS: (self.application.memory, self.application.cpu) != (None, None),
            Feature.SLEEP: self.application.sleep_after is not None,
            Feature.CALLS: self.application.calls is not None,
        }
        return [feature for feature, is_used in uses.items() if is_used]

    @property
    def is_for_container(self) -> bool:
        return self.project is None and self.database is None


class ReleaseResult(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """``site`` is the IngressHostReport of ``host``. ``is_new_site`` means that it did not serve before.

    ``added_sites`` has the reports of the other names that the release has added.
    """

    image: str
    host: str = ""
    site: Document | None = None
    is_new_site: bool = False
    added_sites: dict[str, Document] = {}


def check_request(request: ReleaseRequest, *, is_built_later: bool = False) -> None:
    """Raise Invalid or BadRequest. The port is not required, because the image may reveal it."""
    app = request.application
    if sum(map(bool, (app.image, request.project, request.database))) > 1:
        raise BadRequest("specify only one of application.image, project and database")
    if request.database is not None:
        databases.check_request(request.database)
        if request.database.name != app.name:
            raise BadRequest("application.name: must be the name of the database")
    has_no_image = is_built_later or request.project or request.database
    check_application(replace(app, port=app.port or 1, image="unbuilt" if has_no_image else app.image))


def release_target(request: ReleaseRequest) -> str:
    return f"{'application' if request.project else 'deployment'}/{request.application.name}"


def release_objects(request: ReleaseRequest, live: Mapping[str, Document], facts: ApplicationFacts) -> list[Document]:
    """Return the objects to create or replace, given the existing ones by kind. Raises as ``desired_objects`` does."""
    objects = desired_objects(request.application, live, request.details.ports if request.details else (), facts)
    deployment, before = deployment_in(objects), live.get("Deployment")
    # These annotations are not part of the template, so changing them restarts nothing.
    record_options(deployment, request.application, [deployment])
    if request.release_command is not None:
        set_annotation(deployment, RELEASE_COMMAND, request.release_command)
    if request.change_cause or (before and main_container(before)["image"] != main_container(deployment)["image"]):
        set_annotation(deployment, CHANGE_CAUSE, request.change_cause)
    return objects


def port_problem(request: ReleaseRequest) -> str:
    """Explain why the plan is invalid although the options are valid: the image does not reveal its port."""
    ports = ", ".join(map(str, request.details.ports if request.details else ()))
    return f"the image exposes several ports ({ports})" if ports else "the port is unknown"


def deployment_in(objects: list[Document]) -> Document:
    return next(each for each in objects if each["kind"] == "Deployment")


def release_command_of(deployment: Document | None) -> str:
    return str(deployment["metadata"].get("annotations", {}).get(RELEASE_COMMAND, "")) if deployment else ""


def release_command_words(command: str) -> list[str]:
    """A plain command needs no shell, which some images lack."""
    return command.split() if _PLAIN_COMMAND.fullmatch(command) else ["/bin/sh", "-c", command]


def command_pod(deployment: Document, name: str) -> Document:
    """Return a pod that runs the release command once, with the Deployment's image, variables and volumes.

    It has none of the labels that the Deployment selects, so no Service sends it requests.
    """
    template, command = copy.deepcopy(deployment["spec"]["template"]), release_command_of(deployment)
    container = copy.deepcopy(main_container(deployment))
    for field in ("args", "ports", "lifecycle", "startupProbe", "readinessProbe", "livenessProbe"):
        container.pop(field, None)
    is_hidden = command.startswith(f"$({RELEASE_WORD}")
    container["command"] = command.split() if is_hidden else [*map(escape_dollars, release_command_words(command))]
    spec = {key: value for key, value in template["spec"].items() if key != "readinessGates"}
    metadata = {"name": name, "annotations": template["metadata"].get("annotations", {})}
    if APPLICATION_LABEL not in (labels := template["metadata"]["labels"]):
        # A Compose service keeps the labels of its networks. Its rules for restarts and spreading are for servers.
        metadata["labels"] = {
            key: labels[key] for key in labels if key not in deployment["spec"]["selector"]["matchLabels"]
        }
        metadata["annotations"].pop(RESTART_POLICY, None)
        spec.get("affinity", {}).pop("podAntiAffinity", None)
    spec |= {"containers": [container], "restartPolicy": "Never"}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def plan_warnings(
    request: ReleaseRequest, objects: list[Document], live: Mapping[str, Document], facts: ApplicationFacts
) -> list[str]:
    """Return warnings about data and host names that the plan does not keep, ignored variables and an outage."""
    deployment, warnings = deployment_in(objects), []
    mounted = {each["name"] for each in main_container(deployment).get("volumeMounts", ())}
    is_unused = volume_name(request.application.volume) not in mounted
    if CLAIM in live and is_unused and not (mounted and "Deployment" in live):
        warnings.append(f"the claim {live[CLAIM]['metadata']['name']} is not mounted. To use its data, add --volume")
    spec = deployment["spec"]
    if (
        spec["strategy"]["type"] == "Recreate"
        and spec["template"] != live.get("Deployment", deployment)["spec"]["template"]
    ):
        effect = "requests will wait for the new pod" if "Ingress" in live else "expect a short outage"
        warnings.append(f"{effect}: the old pod stops first, so that two pods never share a volume")
    warnings += variable_warnings(request.application, deployment, live.get("Deployment"), facts)
    warnings += change_warnings(request.application, deployment)
    return warnings + host_warnings(HostChange.of(request.application), live.get("Ingress"), objects)
