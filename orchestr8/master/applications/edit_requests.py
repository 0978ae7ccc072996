"""Turn an edited spec into the request for its release. The leader and the review of a form use the same one."""

from __future__ import annotations

from msgspec.structs import replace

from orchestr8.api.application import ApplicationSpec
from orchestr8.applications.objects import ApplicationOrigin
from orchestr8.applications.project_request import ProjectRequest
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.applications.spec_edits import edit_request
from orchestr8.applications.unshown_options import UnshownOptions
from orchestr8.master.applications.observed import ObservedApplication
from orchestr8.master.applications.pasted_files import PastedFile


def release_for_edit(
    seen: ObservedApplication,
    spec: ApplicationSpec,
    live: ApplicationSpec,
    unshown: UnshownOptions,
    pasted: PastedFile | None,
) -> ReleaseRequest:
    """A project that is neither pasted nor in git gets no files, so its release changes only its host names."""
    request = unshown.add_to(edit_request(seen.namespace, seen.name, spec, live, seen.image), spec)
    if spec.source.git or (compose := spec.source.compose) is None:
        return request
    project = ProjectRequest(name=seen.project or seen.name, service=compose.service if spec.hosts else "")
    app = replace(request.application, image="")
    if pasted is not None:
        project = replace(project, text=pasted.text, variables=pasted.env_file)
        app = replace(app, origin=ApplicationOrigin(source=spec.source))
    return replace(request, application=app, project=project)
