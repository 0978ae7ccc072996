"""Builds with Docker or Podman on this machine, and uploads the result to a node."""

from __future__ import annotations

import math
import shutil

from orchestr8.api.images.builds import BuildResult, read_details
from orchestr8.api.images.loaded_image import ImageBlob
from orchestr8.cli.builds.context import BuildContext
from orchestr8.cli.builds.distribution import upload_image
from orchestr8.cli.builds.request import BuildRequest
from orchestr8.cli.cluster import Cluster
from orchestr8.cli.failures import Failure
from orchestr8.client.image_archive import Archive
from orchestr8.util.programs import ProgramFailed, run_program
from orchestr8.util.trees import temporary_directory

_STDERR = 2
_VERSION_SECONDS = 30


def build_locally(
    cluster: Cluster, request: BuildRequest, context: BuildContext, architecture: str
) -> tuple[BuildResult, str]:
    """Return the image and the node that has its blobs. Raises Failure."""
    engine = _choose_engine()
    tag = f"localhost/{cluster.namespace}/{request.name}:local-build"
    with temporary_directory() as directory:
        context.copy_to(directory / "context")  # Docker would not read a .containerignore file
        (directory / "Dockerfile").write_text(context.dockerfile, encoding="utf-8")
        (directory / "Dockerfile.dockerignore").write_text("# The ignore file has already been applied.\n")
        for index, value in enumerate(request.secrets.values()):
            (directory / f"secret-{index}").write_bytes(value)  # only this user can enter the directory
        options = [
            *(f"--platform=linux/{architecture}", f"--tag={tag}", f"--file={directory}/Dockerfile"),
            *(["--format=docker", f"--ignorefile={directory}/Dockerfile.dockerignore"] if engine == "podman" else []),
            *(f"--build-arg={key}={value}" for key, value in request.args.items()),
            *(f"--secret=id={name},src={directory}/secret-{index}" for index, name in enumerate(request.secrets)),
            *([f"--target={request.target}"] if request.target else []),
            *(["--no-cache", "--pull"] if request.no_cache else []),
        ]
        _run_engine(engine, "build", *options, f"{directory}/context")
        _run_engine(engine, "save", f"--output={directory}/image.tar", tag)
        with Archive(directory / "image.tar") as archive:
            image = archive.images()[0]
            details = read_details(archive.piece(image.parts[1], 0, image.parts[1].size_bytes))
            blobs = tuple(ImageBlob(digest=each.digest, size_bytes=each.size_bytes) for each in image.parts)
            return BuildResult(blobs=blobs, details=details), upload_image(cluster, archive, image)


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
