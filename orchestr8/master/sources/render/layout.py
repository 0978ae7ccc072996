"""Decide how to read each file below a source's path. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import PurePosixPath

from orchestr8.manifests.manifest_text import SUFFIXES
from orchestr8.master.sources.render.messages import RenderError
from orchestr8.master.sources.render.tree import GitEntry

KUSTOMIZATION_FILES = ("kustomization.yaml", "kustomization.yml", "Kustomization")
CHART_FILE = "Chart.yaml"


@dataclass(slots=True)
class SourceLayout:
    """The plain ``files``, and the files that define the ``kustomizations`` and ``charts``."""

    files: list[str] = field(default_factory=list)
    kustomizations: list[str] = field(default_factory=list)
    charts: list[str] = field(default_factory=list)


def find_layout(entries: Mapping[str, GitEntry], path: str) -> SourceLayout:
    """Search ``path`` recursively, except for hidden files. A kustomization or chart stands for its whole directory."""
    if PurePosixPath(path).name in (*KUSTOMIZATION_FILES, CHART_FILE):
        path = directory_of(path)
    prefix = f"{path}/" if path else ""
    below = [
        name
        for name in entries
        if name == path or (name.startswith(prefix) and "/." not in f"/{name.removeprefix(prefix)}")
    ]
    roots: dict[str, str] = {}
    for marker in (*KUSTOMIZATION_FILES, CHART_FILE):  # a kustomization next to a chart takes precedence
        for name in below:
            if name.rpartition("/")[2] == marker:
                roots.setdefault(directory_of(name), name)
    layout = SourceLayout()
    for name in below:
        root = _outermost_root(name, roots)
        suffix = PurePosixPath(name).suffix.lower()
        if root not in (None, name):
            continue
        if not entries[name].is_file:
            if suffix in ("", *SUFFIXES):  # skipping it would prune the objects behind it
                raise RenderError(
                    f"{name} is a symlink or a submodule, and these are not followed", "commit the files themselves"
                )
        elif root is not None:
            (layout.charts if name.endswith(CHART_FILE) else layout.kustomizations).append(name)
        elif suffix in SUFFIXES:
            layout.files.append(name)
    return layout


def directory_of(path: str) -> str:
    return path.rpartition("/")[0]


def _outermost_root(path: str, roots: Mapping[str, str]) -> str | None:
    found = None
    while path:
        path = directory_of(path)
        found = roots.get(path, found)
    return found
