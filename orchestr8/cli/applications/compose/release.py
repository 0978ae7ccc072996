"""Request, preview or cancel the release of a Compose project, which the leader runs."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Mapping
from typing import Any

import click
from msgspec.structs import replace

from orchestr8.applications.names import object_name
from orchestr8.applications.objects import DeployOptions
from orchestr8.applications.plan import WORKLOAD_KINDS, object_key
from orchestr8.applications.project_request import ProjectRequest
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.cli.applications.app_releases import PREVIEW_INLINE_BYTES, preview_release
from orchestr8.cli.applications.builds.compose import service_builds
from orchestr8.cli.applications.builds.images import ImageBuild
from orchestr8.cli.applications.builds.request import BuildRequest
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.objects.operations.progress import operation_path, run_with_progress
from orchestr8.cli.objects.operations.releases import unfinished_releases
from orchestr8.cli.objects.workloads.compose_project import CLAIM, ProjectObjects
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.operation_output import OutputPrinter
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.compose.bind_sources import BindSources, RecordedBinds, local_kinds
from orchestr8.compose.bundle import pack
from orchestr8.compose.project import Project
from orchestr8.errors import Orchestr8Error
from orchestr8.manifests.export import as_manifest


def project_release(
    cluster: Cluster, project: Project, sources: BindSources, seconds: float, **fields: Any
) -> ReleaseRequest:
    """``fields`` are those of ProjectRequest. Raises ManifestError, or Failure if no master could run the release."""
    if kinds := local_kinds(project):
        objects = ProjectObjects(cluster, project.name)
        sources = dataclasses.replace(
            sources,
            kinds=kinds,
            is_here=bool(sources.node) and sources.node == objects.this_node(),
            is_deploy="up" not in fields,
            recorded=RecordedBinds.of(objects.of_kinds(*WORKLOAD_KINDS, CLAIM)),
        )
    bundle = pack(project, sources)
    return ReleaseRequest(
        application=DeployOptions(name=object_name(project.name), image="", namespace=cluster.namespace),
        project=ProjectRequest(name=project.name, bundle=bundle, **fields),
        timeout_seconds=seconds,
    )


def prepare_release(
    objects: ProjectObjects, request: ReleaseRequest, sources: Mapping[str, BuildRequest], *, dry_run: bool = False
) -> ReleaseRequest:
    """Check every Dockerfile, create the namespace and upload the contexts. Return the request with its builds."""
    assert request.project is not None
    project, builds = request.project, {name: ImageBuild(objects.cluster, each) for name, each in sources.items()}
    if dry_run or not objects.has_namespace():
        request = replace(request, project=replace(project, builds=service_builds(builds, dry_run=True)))
        if dry_run:
            return request
        if len(project.bundle) <= PREVIEW_INLINE_BYTES:
            preview_release(objects.cluster, request)  # a project that is refused leaves no namespace behind
        objects.create_namespace()
    return replace(request, project=replace(project, builds=service_builds(builds, dry_run=False)))


def show_preview(objects: ProjectObjects, sender: ChangeSender, request: ReleaseRequest) -> None:
    plan = preview_release(objects.cluster, request)
    for step in plan.steps:
        if step.action != "delete" or not sender.has_format:
            sender.show(objects.ref(*object_key(step.object)), as_manifest(step.object), step.verb)
    if sender.is_dry:
        printing.print_warnings(plan.warnings)
        click.echo(
            "A dry run does not inspect images, so it shows no newer image and no claim for a new VOLUME.", err=True
        )


class _SilentPrinter(OutputPrinter):
    def print_lines(self, lines: Iterable[tuple[int, str, str]]) -> None:
        pass


def cancel_releases(objects: ProjectObjects) -> bool:
    """Cancel the project's releases, and wait until none can start a service. Return whether there were any."""
    cluster = objects.cluster

    def unfinished() -> list[str]:
        return [
            each["metadata"]["name"] for each in unfinished_releases(cluster, cluster.namespace, objects.application)
        ]

    for name in reversed(names := unfinished()):  # otherwise the next one would start
        echo(f"Cancelling operation {name}", err=True)
        try:
            run_with_progress(
                cluster, f"{operation_path(cluster.namespace, name)}/cancel", {}, "", printer=_SilentPrinter()
            )
        except (Failure, Orchestr8Error):  # a release that is cancelled, or has just failed, also ends with an error
            if name in unfinished():
                raise
    return bool(names)
