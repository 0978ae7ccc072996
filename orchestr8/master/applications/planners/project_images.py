"""Pull a Compose project's images, and compare them with those that its pods run."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from shlex import quote

from orchestr8.api.cluster.node import Node
from orchestr8.api.images.inspection import IF_PRESENT, ImageReport
from orchestr8.api.operation import RESULT
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import ARCHITECTURE_LABEL
from orchestr8.applications.image_volumes import volume_paths
from orchestr8.applications.images import digest_in
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.applications.objects import Document
from orchestr8.compose.convert import ConvertedProject
from orchestr8.compose.live import LiveContainer, containers_of
from orchestr8.compose.objects import label_value
from orchestr8.master.applications.inspection import (
    InspectingNodes,
    Inspection,
    InspectionFailure,
    InspectionPlace,
    InspectionResults,
    inspect_images,
)
from orchestr8.master.applications.pods import find_loaded_image
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.typed import as_type
from orchestr8.master.operations.requested import OperationFailed

_PULL_HINT = "check the image's name and the pull secrets, or load it with `orchestr8 image load FILE`"


@dataclass(slots=True)
class ImageFindings:
    """The result of an inspection, by service.

    ``outdated`` services run an image other than the one that now has its name. ``unsaved`` has a running container
    and the VOLUME paths at which it has no mount; the paths are empty if its image could not be inspected. ``pins``
    has the name with its digest for each tag from a registry.
    """

    pins: dict[str, str] = field(default_factory=dict, kw_only=True)
    volumes: dict[str, list[str]] = field(default_factory=dict)
    outdated: set[str] = field(default_factory=set)
    unsaved: dict[str, tuple[LiveContainer, list[str]]] = field(default_factory=dict)


class ProjectImages:
    """The images of a converted project, whose live ``pods`` may run other versions of them."""

    def __init__(self, session: ReleaseSession, pods: Sequence[Document], conversion: ConvertedProject) -> None:
        self._session, self._nodes = session, InspectingNodes.of(session.view)
        self._live = [each for each in containers_of(pods) if each.node and not each.is_terminating]
        self._wanted: dict[str, Inspection] = {}
        self._global: set[str] = set()
        for owner, group in conversion.pods.items():
            workload = conversion.services[owner][-1]["spec"]
            spec = workload["template"]["spec"]
            if conversion.services[owner][-1]["kind"] == "DaemonSet":
                self._global.update(group.members)
            for name, container in zip(group.members, spec["containers"], strict=True):
                if workload.get("replicas", workload.get("completions")) != 0:
                    policy = "Never" if container["imagePullPolicy"] == "Never" else "IfNotPresent"
                    self._wanted[name] = Inspection(container["image"], policy, InspectionPlace.like(spec))

    @classmethod
    async def read(cls, session: ReleaseSession, project: str, conversion: ConvertedProject) -> ProjectImages:
        return cls(
            session,
            await session.list_objects("Pod", labelSelector=f"{PROJECT_LABEL}={label_value(project)}"),
            conversion,
        )

    async def pull(self, services: Iterable[str]) -> None:
        """Pull the services' images on every node that has them, or else on one node. Raises OperationFailed."""
        wanted = {each.image: each for name in services if (each := self._wanted.get(name)) and _has_registry(each)}
        if not wanted:
            return
        nodes = self._nodes
        results = await inspect_images(
            self._session,
            [
                Inspection(image, "Always", InspectionPlace(node, mode=IF_PRESENT))
                for image in wanted
                for node in nodes.ready
            ],
        )
        skipped = {
            node
            for node in nodes.ready
            if any(
                Inspection(image, "Always", InspectionPlace(node, mode=IF_PRESENT)) not in results for image in wanted
            )
        }
        results = {request: result for request, result in results.items() if result != ImageReport()}
        present = {each.image for each in results}
        results |= await inspect_images(
            self._session,
            [Inspection(image, "Always", each.place) for image, each in wanted.items() if image not in present],
        )
        errors = {
            each.image: result.message for each, result in results.items() if isinstance(result, InspectionFailure)
        }
        pulled = {each.image for each in results} - errors.keys()
        for image in filter(pulled.__contains__, wanted):
            self._session.run.print(RESULT, f"image {image} pulled")
        if stale := sorted({*nodes.down, *skipped}):
            self._session.warn(f"nodes that are down or full keep their images: {', '.join(stale)}")
        if errors:
            raise OperationFailed(
                "\n  ".join(f"cannot pull {image}: {why}" for image, why in errors.items()), _PULL_HINT
            )
        if missing := [image for image in wanted if image not in pulled]:
            raise OperationFailed(
                f"cannot pull {', '.join(missing)}: this needs a ready node, and permission to create pods"
            )

    @property
    def can_pull(self) -> bool:
        return bool(self._nodes.ready)

    async def inspect(self, findings: ImageFindings, recorded: Collection[str], *, may_pull: bool) -> None:
        """Add the services that ``findings`` lacks. Earlier releases have inspected the ``recorded`` ones."""
        requests = {name: self._requests(name, may_pull) for name in self._wanted if name not in findings.volumes}
        # A pod that was created without an inspection may have data in volumes that are deleted with it.
        unchecked = {
            name: (each, Inspection(each.spec["image"], self._wanted[name].policy, self._place(each)))
            for name in self._wanted
            for each in self._containers(name)
            if name not in recorded and "running" in each.state
        }
        results = await inspect_images(
            self._session, [*(r for each in requests.values() for r in each), *(r for _, r in unchecked.values())]
        )
        for name, own in requests.items():
            self._add_findings(
                findings, name, {each: results[each] for each in own if each in results}, name in recorded
            )
        for name, (container, request) in unchecked.items():
            if isinstance(report := results.get(request), ImageReport):
                if paths := container.unmounted(volume_paths(report.volumes)):
                    findings.unsaved[name] = container, paths
            elif container.is_from_earlier_release:
                findings.unsaved[name] = container, []
        if unknown := [name for name in requests if name not in {*findings.volumes, *findings.unsaved, *recorded}]:
            raise OperationFailed(
                f"{', '.join(unknown)}: cannot find out where the image keeps its data; no service was changed",
                "inspecting an image needs a node that is ready and can run the service, and permission to create pods",
            )

    def _add_findings(self, findings: ImageFindings, name: str, results: InspectionResults, is_recorded: bool) -> None:
        image = self._wanted[name].image
        running = [each for each in self._containers(name) if each.spec["image"] == image]
        for request, result in results.items():
            if isinstance(result, ImageReport):
                findings.volumes[name] = volume_paths([*findings.volumes.get(name, ()), *result.volumes])
                is_pulled = _has_registry(request) and not find_loaded_image(self._session.view, image)
                if is_pulled and "@" not in image and (digest := self._digest_to_pin(result)):
                    findings.pins.setdefault(image, f"{image}@{digest}")
                if any(each.node == request.place.node and each.runs_other_image(result.ids) for each in running):
                    findings.outdated.add(name)
            elif running and is_recorded:
                self._session.warn(f"{name}: cannot check whether the image {image} has changed: {result.message}")
            else:
                raise OperationFailed(f"{name}: cannot get the image {image}: {result.message}", _PULL_HINT)

    def _digest_to_pin(self, report: ImageReport) -> str:
        """Of the digests of a multi-architecture image, one suits only the inspecting node's architecture."""
        if len({each.metadata.labels.get(ARCHITECTURE_LABEL) for each in self._session.view.list(Node)}) > 1:
            return digest_in(report)
        return next((each for each in report.ids if each.startswith("sha256:")), "")

    def _requests(self, name: str, may_pull: bool) -> list[Inspection]:
        """Prefer the nodes on which the service runs, because each node has its own copy of a tag."""
        wanted = self._wanted[name]
        # A DaemonSet adds its own node affinity, and keeps its nodes anyway.
        staying = [
            each
            for each in self._containers(name)
            if name in self._global or InspectionPlace.like(each.pod["spec"]) == wanted.place
        ]
        places = [place for place in map(self._place, staying) if place.node] or [wanted.place]
        return [Inspection(wanted.image, wanted.policy if may_pull else "Never", each) for each in places]

    def _place(self, container: LiveContainer) -> InspectionPlace:
        return InspectionPlace(container.node) if container.node in self._nodes.ready else InspectionPlace()

    def _containers(self, name: str) -> list[LiveContainer]:
        return [each for each in self._live if each.service == label_value(name)]


def describe_unsaved_data(service: str, container: LiveContainer, paths: Sequence[str]) -> tuple[str, str]:
    """Return the problem and its remedy."""
    pod, data = as_type(Pod, container.pod).metadata, f"keeps {', '.join(paths)}" if paths else "may keep data"
    save = f"orchestr8 cp -n {pod.namespace} {quote(pod.name)}:{quote(paths[0] if paths else 'PATH')} ./saved"
    up = f"orchestr8 compose up --allow-data-loss {quote(service)} -n {pod.namespace}"
    return (
        f"{service} {data} in a VOLUME of its image, which has no claim and is deleted with the pod",
        f"save the data (`{save}`), run `{up}`, and restore it",
    )


def _has_registry(request: Inspection) -> bool:
    return request.policy != "Never" and not request.image.startswith("localhost/")
