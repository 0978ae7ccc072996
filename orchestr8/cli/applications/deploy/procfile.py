"""Deploy the Procfile of a directory. master/applications/checkout.py does the same for a commit."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from pathlib import Path

from orchestr8.api.application import WorkerSpec
from orchestr8.applications.names import object_name
from orchestr8.applications.procfile import effective_procfile
from orchestr8.applications.procfile_options import procfile_options
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.cli.applications.builds.context import read_text
from orchestr8.cli.output import printing


def with_procfile(
    request: ReleaseRequest, directory: Path, running: Iterable[WorkerSpec], release_command: str = ""
) -> ReleaseRequest:
    """Add the release command and the new workers."""

    def read(name: str) -> str:
        return read_text(directory / name) if (directory / name).is_file() else ""

    text = effective_procfile(read("Dockerfile"), partial(read, "Procfile"))
    options = procfile_options(text, partial(object_name, request.application.name), running, release_command)
    printing.print_warnings(options.warnings)
    return options.add_to(request)
