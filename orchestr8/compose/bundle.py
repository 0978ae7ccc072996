"""Pack a loaded project with the files that it copies, so that the leader can convert it. Pure."""

from __future__ import annotations

import dataclasses
import json
import zlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec

from orchestr8.compose.bind_sources import BindSources, PathKind
from orchestr8.compose.convert import convert
from orchestr8.compose.files import VARIABLES, Model
from orchestr8.compose.project import LocalFile, Project


class _Bundle(msgspec.Struct, frozen=True):
    project: Project
    bind_node: str
    files: dict[str, dict[str, LocalFile]]
    kinds: dict[str, PathKind] = {}
    is_on_bind_node: bool = False


def pack(project: Project, sources: BindSources) -> bytes:
    """Return the bundle. Raises ManifestError if the project cannot be converted."""
    files: dict[str, dict[str, LocalFile]] = {}
    convert(project, dataclasses.replace(sources, read=lambda path: files.setdefault(path, dict(sources.read(path)))))
    sections: dict[str, Any] = {
        name: _with_used_variables(getattr(project, name))
        for name in ("services", "all_services", "secrets", "configs")
    }
    packed = dataclasses.replace(project, all_secrets={}, **sections)
    bundle = _Bundle(packed, sources.node, files, dict(sources.kinds), sources.is_here)
    # Unlike msgspec, json can encode the surrogates that stand for a variable's undecodable bytes.
    return zlib.compress(json.dumps(msgspec.to_builtins(bundle, enc_hook=str)).encode())


def unpack(data: bytes) -> tuple[Project, BindSources]:
    """Return what was packed. The cost is unbounded, so a master calls this only in a child process."""
    bundle = msgspec.convert(json.loads(zlib.decompress(data)), _Bundle, dec_hook=lambda _, text: Path(text))
    return bundle.project, BindSources(bundle.bind_node, bundle.files.__getitem__, bundle.kinds, bundle.is_on_bind_node)


def _with_used_variables(section: Mapping[str, Model]) -> dict[str, Model]:
    """Drop the user's shell environment, except for a variable that is the content of a secret or config."""

    def used(definition: Model) -> dict[str, str]:
        return {key: text for key, text in definition[VARIABLES].items() if key == definition.get("environment")}

    return {name: each | {VARIABLES: used(each)} for name, each in section.items()}
