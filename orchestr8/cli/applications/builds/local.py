"""Builds with Docker or Podman on this machine, and uploads the result to a node."""

from __future__ import annotations

import contextlib
import math
import shutil
from collections.abc import Iterator
from pathlib import Path
from subprocess import STDOUT

import click

from orchestr8.api.images.builds import BuildResult, ImageDetails, read_details
from orchestr8.api.images.dockerfile import Dockerfile, local_name
from orchestr8.api.images.dockerfile.build_log import BuildLog, logged_steps
from orchestr8.api.images.dockerfile.context_files import ContextFiles
from orchestr8.api.images.dockerfile.workspace import BuildWorkspace
from orchestr8.api.images.loaded_image import ImageBlob
from orchestr8.cli.applications.builds.context import BuildContext
from orchestr8.cli.applications.builds.request import BuildRequest
from orchestr8.cli.data.image_distribution import upload_image
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.client.image_archive import Archive, Found
from orchestr8.errors import BadRequest
from orchestr8.util.programs import ProgramFailed, run_program
from orchestr8.util.trees import temporary_directory

_STDERR = 2
_VERSION_SECONDS = 30
_REMOTE_VERSION = "5.6"  # the workarounds for older versions need Podman on this machine


def read_dockerfile(request: BuildRequest, context: BuildContext, architecture: str) -> Dockerfile:
    """Return the Dockerfile of a build. Raises BadRequest if the engine that would build it cannot do so."""
    dockerfile = Dockerfile(context.dockerfile, request.args, request.target, architecture, request.secrets.keys())
    try:
        dockerfile.check(ContextFiles(context.entries))
    except BadRequest:
        if not request.local or _choose_engine() != "docker":
            raise
    return dockerfile


def build_locally(
    cluster: Cluster, request: BuildRequest, context: BuildContext, architecture: str
) -> tuple[BuildResult, str]:
    """Return the image and the node that has its blobs. Raises Failure."""
    tag = f"localhost/{cluster.namespace}/{request.name}:local-build"
    with build_archive(request, context, architecture, tag) as (archive, image, details):
        blobs = tuple(ImageBlob(digest=each.digest, size_bytes=each.size_bytes) for each in image.parts)
        # The base's layers are unknown here. If one counted as private, other namespaces could not pull that base.
        result = BuildResult(blobs=blobs, details=details, public_layers=len(blobs[2:]))
        return result, upload_image(cluster, archive, image)


@contextlib.contextmanager
def build_archive(
    request: BuildRequest, context: BuildContext, architecture: str, tag: str
) -> Iterator[tuple[Archive, Found, ImageDetails]]:
    """Build the image, and yield it in a temporary archive. Raises BadRequest and Failure."""
    engine, dockerfile = _choose_engine(), read_dockerfile(request, context, architecture)
    with temporary_directory() as directory:
        context.copy_to(directory / "context")  # Docker would not read a .containerignore file
        options = [f"--platform=linux/{architecture}", f"--tag={tag}", *(["--no-cache"] if request.no_cache else [])]
        if engine == "docker":
            _build_with_docker(request, context, directory, options)
        else:
            _build_with_podman(request, dockerfile, directory, options)
        _run_engine(
            engine, "save", f"--output={directory}/image.tar", *(["--quiet"] if engine == "podman" else []), tag
        )
        with Archive(directory / "image.tar") as archive:
            image = archive.images()[0]
            yield archive, image, read_details(_read_configuration(archive, image)).completed_by(dockerfile.details())


def _build_with_docker(request: BuildRequest, context: BuildContext, directory: Path, options: list[str]) -> None:
    (directory / "Dockerfile").write_text(context.dockerfile, encoding="utf-8")
    (directory / "Dockerfile.dockerignore").write_text("# The ignore file has already been applied.\n")
    _run_engine(
        *("docker", "build", *options, f"--file={directory}/Dockerfile"),
        *(f"--build-arg={key}={value}" for key, value in request.args.items()),
        *BuildWorkspace(directory, directory).write_secrets(request.secrets),
        *([f"--target={request.target}"] if request.target else []),
        *(["--pull"] if request.no_cache else []),
        f"{directory}/context",
    )


def _build_with_podman(request: BuildRequest, dockerfile: Dockerfile, directory: Path, options: list[str]) -> None:
    workspace, bases = BuildWorkspace(directory, directory), {}
    for image in dockerfile.base_images():
        bases[local_name(image)] = _read_base(image.exact, dockerfile.details().architecture, request, directory)
    info = ["podman", "info", "--format={{.Version.Version}} {{.Host.ServiceIsRemote}} {{.Host.OCIRuntime.Path}}"]
    version, is_remote, runtime = run_program(info, seconds=_VERSION_SECONDS).check().text.strip().split(maxsplit=2)
    plan = dockerfile.rewrite(workspace.list_context(), bases, _REMOTE_VERSION if is_remote == "true" else version)
    *pulls, build = workspace.write(plan, request.secrets, runtime)
    for pull in pulls:
        run_program(["podman", *pull], seconds=math.inf).check()
    log = BuildLog(logged_steps(plan), request.secrets.values())
    result = run_program(
        ["podman", *build, *options], seconds=math.inf, on_stdout=lambda data: _show(log.feed(data)), stderr=STDOUT
    )
    rest, failure = log.finish(has_failed=result.returncode != 0)
    _show(rest)
    if result.returncode:
        raise Failure(failure or f"`podman build` exited with code {result.returncode}; the output above shows why")


def _read_base(name: str, architecture: str, request: BuildRequest, directory: Path) -> bytes:
    """Return a base image's configuration. `podman inspect` omits its SHELL and ONBUILD, so the image is saved."""
    inspect = ["podman", "image", "inspect", "--format={{.Architecture}}", name]
    is_present = run_program(inspect, seconds=_VERSION_SECONDS).text.strip() == architecture
    if not is_present or (request.no_cache and not name.startswith("localhost/")):
        _run_engine("podman", "pull", f"--platform=linux/{architecture}", name)
    path = directory / "base.tar"
    _run_engine("podman", "save", "--quiet", f"--output={path}", name)
    with Archive(path) as archive:
        configuration = _read_configuration(archive, archive.images()[0])
    path.unlink()
    return configuration


def _read_configuration(archive: Archive, image: Found) -> bytes:
    return archive.piece(image.parts[1], 0, image.parts[1].size_bytes)


def _show(output: bytes) -> None:
    click.echo(output.decode(), nl=False, err=True)


def _choose_engine() -> str:
    """Prefer Docker, which supports the most syntax, unless its daemon is unavailable and Podman is installed."""
    installed = list(filter(shutil.which, ("docker", "podman")))
    if not installed:
        raise Failure("--local needs Docker or Podman on this machine", "install one of them, or omit --local")
    try:
        run_program([installed[0], "version"], seconds=_VERSION_SECONDS).check()
    except ProgramFailed:
        return installed[-1]
    return installed[0]


def _run_engine(engine: str, verb: str, *arguments: str) -> None:
    if code := run_program(
        [engine, verb, *arguments], seconds=math.inf, stdin=None, stdout=_STDERR, stderr=None
    ).returncode:
        raise Failure(f"`{engine} {verb}` exited with code {code}; the output above shows why")
