"""The input and the result of a build."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from orchestr8.api.images.builds import ImageHealthCheck


@dataclass(frozen=True, slots=True, kw_only=True)
class BuildRequest:
    """A directory to build. ``dockerfile`` is relative to it. ``no_cache`` also pulls the base images again.

    ``commit`` is the ID of the directory's commit, for a Dockerfile that asks for it. ``secret_files`` are the env
    files and secrets that the command reads, which must stay out of the image. So must the
    ``former_secret_files`` of earlier deployments, unless the ignore file admits them.
    """

    name: str
    directory: Path
    dockerfile: Path | None = None
    args: Mapping[str, str] = field(default_factory=dict)
    secrets: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    secret_files: tuple[Path, ...] = ()
    former_secret_files: tuple[Path, ...] = ()
    target: str = ""
    architecture: str = ""
    local: bool = False
    no_cache: bool = False
    commit: str = ""


@dataclass(frozen=True, slots=True)
class BuiltImage:
    """A built image with its TCP ports, VOLUME paths and HEALTHCHECK. Its pods must be pinned to ``architecture``."""

    name: str
    ports: tuple[int, ...]
    volumes: tuple[str, ...]
    architecture: str
    health_check: ImageHealthCheck | None = None
