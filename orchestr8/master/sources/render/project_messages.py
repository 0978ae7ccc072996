"""The input and output of the child process that loads a commit's Compose project (compose_project.py)."""

from __future__ import annotations

import msgspec

from orchestr8.api.application import ComposeOptions
from orchestr8.applications.git_release import GitBuild


class ProjectInputs(msgspec.Struct, frozen=True, kw_only=True):
    """The options of `deploy`. ``has_host`` means that the application has a host name apart from those in the file."""

    name: str
    path: str = ""
    options: ComposeOptions = ComposeOptions()
    variables: dict[str, str] = {}
    build_secrets: dict[str, bytes] = {}
    has_host: bool = False
    is_new: bool = False


class LoadRequest(msgspec.Struct, frozen=True):
    git: str
    repository: str
    commit: str
    inputs: ProjectInputs


class CommitBuild(msgspec.Struct, frozen=True, kw_only=True):
    """The build of the image ``name`` from the directory ``path`` of a commit."""

    name: str
    path: str
    options: GitBuild
    secrets: dict[str, bytes]
    architecture: str = ""
    no_cache: bool = False


class CommitProject(msgspec.Struct, frozen=True, kw_only=True):
    """The project or an ``error``. ``builds`` is keyed by service, and ``hosts`` are the names in the file."""

    bundle: bytes = b""
    builds: dict[str, CommitBuild] = {}
    hosts: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    error: str = ""
