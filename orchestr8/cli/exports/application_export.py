"""Select the objects that `export app/NAME` writes. The leader adopts them as an Application after an import. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from orchestr8.applications.boundary import APPLICATION, DATABASE, Boundaries, Scope, outline_of
from orchestr8.applications.objects import Document
from orchestr8.manifests.export import built_in_kind


def application_objects(name: str, documents: Sequence[Document]) -> tuple[list[Document], list[str]]:
    """Return the Namespace and the objects within the boundary, and a warning for each that a neighbour owns."""
    outlines = [outline_of(each | {"kind": built_in_kind(each) or f"{each['kind']}.custom"}) for each in documents]
    boundaries = Boundaries(outlines)
    boundary = boundaries.of(Scope(APPLICATION, name))
    refs = boundary.contents.union(*(boundaries.of(Scope(DATABASE, each)).own for each in boundary.databases))
    pairs = zip(documents, outlines, strict=True)
    warnings = [
        f"skipped {each}, which app/{name} needs, because it belongs to {boundaries.owner_of(each)}"
        for each in sorted(boundary.borrowed)
    ]
    return [each for each, outline in pairs if outline.ref in refs or outline.ref.kind == "Namespace"], warnings
