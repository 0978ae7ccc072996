"""Load the Compose project of a commit. Reads a LoadRequest and writes a CommitProject, as MessagePack."""

from __future__ import annotations

import dataclasses
import functools
import posixpath
import re
import sys
from pathlib import Path

import msgspec

from orchestr8 import limits
from orchestr8.api.images.builds import DOCKERFILE_NAMES, SECRET_ID
from orchestr8.applications.git_release import GitBuild
from orchestr8.applications.names import object_name
from orchestr8.compose.bind_sources import BindSources, bind_mounts
from orchestr8.compose.builds import BuildSection, built_services, read_build
from orchestr8.compose.bundle import pack
from orchestr8.compose.files import VARIABLES, Options
from orchestr8.compose.project import Project, load_files
from orchestr8.compose.pushed import check_pushed
from orchestr8.errors import BadRequest
from orchestr8.manifests.manifest_text import ManifestError
from orchestr8.master.sources.render.commit_files import ROOT, CommitFiles, with_relative_paths
from orchestr8.master.sources.render.messages import RenderError
from orchestr8.master.sources.render.project_messages import CommitBuild, CommitProject, LoadRequest, ProjectInputs
from orchestr8.master.sources.render.tree import Tree

_BUILDS_MAX = limits.BUILD_UPLOADS // 2  # leaves room for the contexts that a failed release has left on the node
_ERROR_CHARS = 2_000


def load_project(tree: Tree, inputs: ProjectInputs) -> CommitProject:
    try:
        return _load(tree, inputs)
    except (ManifestError, BadRequest, RenderError) as error:
        return CommitProject(error=with_relative_paths(str(error))[:_ERROR_CHARS])


def _load(tree: Tree, inputs: ProjectInputs) -> CommitProject:
    named, profiles = (list(filter(None, each)) for each in (inputs.options.files, inputs.options.profiles))
    files = CommitFiles(tree, inputs.path, Options(named, inputs.name, ".", environ=inputs.variables))
    project = dataclasses.replace(load_files(files, profiles), where=with_relative_paths(files.where))
    mounted = {mount["source"] for _, mount in bind_mounts(project) if Path(mount["source"]).is_relative_to(ROOT)}
    kinds = {source: files.kind_of(source) for source in mounted}
    settings, sources = project.settings, BindSources("", functools.cache(files.read_mounted), kinds, is_deploy=True)
    sections = {name: read_build(project, name) for name in built_services(project)}
    is_intended = sections or named or inputs.options.service or settings.service or not inputs.is_new
    if not is_intended and files.exists(project.directory / "Dockerfile"):
        # Such a Compose file often holds only a database for development.
        raise BadRequest(f"{project.where} does not build the Dockerfile: choose one with --dockerfile or -f")
    if len(sections) > _BUILDS_MAX:
        raise BadRequest(f"at most {_BUILDS_MAX} services can have `build`: let the others name their `image`")
    check_pushed(project, sources, ROOT, has_host=inputs.has_host or bool(settings.hosts))
    warnings = [*files.warnings, *(warning for each in sections.values() for warning in each.warnings)]
    main, _, overrides = project.where.partition(", ")
    if overrides and not named:
        warnings.append(f"{overrides} is merged into {main}. To deploy only that file, add -f {Path(main).name}")
    loaded = CommitProject(
        bundle=pack(project, sources),
        builds={name: _locate_build(files, project, name, each, inputs) for name, each in sections.items()},
        hosts=settings.hosts + settings.redirects,
        warnings=tuple(warnings),
    )
    if len(msgspec.msgpack.encode(loaded)) > limits.COMMIT_PROJECT_BYTES:
        limit = f"{limits.COMMIT_PROJECT_BYTES // limits.MIB} MiB"
        raise BadRequest(f"the project and its mounted files exceed {limit}: copy large files into an image")
    return loaded


def _locate_build(
    files: CommitFiles, project: Project, name: str, section: BuildSection, inputs: ProjectInputs
) -> CommitBuild:
    where = f"services.{name}.build"
    candidates = [section.context / each for each in ([section.dockerfile] if section.dockerfile else DOCKERFILE_NAMES)]
    try:
        context, found = files.resolve(section.context), next(filter(files.exists, candidates), None)
    except ManifestError as error:
        raise BadRequest(f"{where}: {error}") from error
    if found is None:
        raise BadRequest(f"{where}: the commit has no file {candidates[0]}")
    dockerfile = posixpath.relpath(ROOT / files.resolve(found.parent) / found.name, ROOT / context)
    secrets = {id_: _read_secret(files, project, id_, source, inputs) for id_, source in section.secrets.items()}
    if sum(map(len, secrets.values())) > limits.BUILD_SECRETS_BYTES:
        raise BadRequest(f"{where}.secrets: they exceed {limits.BUILD_SECRETS_BYTES >> 10} KiB")
    try:
        options = msgspec.convert({"dockerfile": dockerfile, "target": section.target, "args": section.args}, GitBuild)
    except msgspec.ValidationError as error:
        raise BadRequest(f"{where}: {error}") from error
    return CommitBuild(
        name=object_name(name),
        path=context,
        options=options,
        secrets=secrets,
        architecture=section.architecture,
        no_cache=section.no_cache,
    )


def _read_secret(files: CommitFiles, project: Project, id_: str, source: str, inputs: ProjectInputs) -> bytes:
    definition = project.all_secrets[source]
    if not re.match(SECRET_ID, id_):
        raise BadRequest(f"secrets.{source}: {id_!r} is not a valid ID for a build secret")
    if id_ in inputs.build_secrets:
        return inputs.build_secrets[id_]
    if "file" in definition and files.exists(Path(definition["file"])):
        return files.read_bytes(Path(definition["file"]), limits.BUILD_SECRETS_BYTES)
    if (variable := definition.get("environment")) in definition[VARIABLES]:
        return str(definition[VARIABLES][variable]).encode()
    raise BadRequest(f"secrets.{source} has no value: pass --build-secret id={id_},secret=SECRET,key=KEY")


def main() -> None:
    request = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=LoadRequest)
    loaded = load_project(Tree(request.git, request.repository, request.commit), request.inputs)
    sys.stdout.buffer.write(msgspec.msgpack.encode(loaded))


if __name__ == "__main__":
    main()
