"""The text of an exported manifest file."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

from orchestr8.manifests import export as portable
from orchestr8.manifests import yaml_values
from orchestr8.manifests.user_fields import Document

# `import` uses these lines to detect a truncated file.
FIRST_LINE, LAST_LINE = "# orchestr8 export", "# end of the export"


def sort_key(manifest: Document) -> tuple[int, str, str, str, str]:
    metadata = manifest["metadata"]
    names = manifest["kind"], manifest["apiVersion"], metadata.get("namespace", ""), metadata["name"]
    return portable.apply_order(manifest), *names


def render_export(manifests: list[Document], *, has_secrets: bool) -> Iterator[str]:
    yield f"{FIRST_LINE} of {dt.datetime.now(dt.UTC):%Y-%m-%d %H:%M} UTC\n"
    if has_secrets:
        yield "# THIS FILE CONTAINS UNENCRYPTED SECRETS.\n"
    for manifest in manifests:
        yield f"---\n{yaml_values.dump(manifest)}"
    yield f"{LAST_LINE}\n"
