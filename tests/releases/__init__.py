"""Data that each release wrote, and functions that load it. README.md describes the files."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from orchestr8.backup import archive, recovery_keys
from orchestr8.store.state import State

RELEASES = ("40eb196", "175e209e", "961f5a10", "feb1bfb6", "e66592f1")  # oldest first


def since(first: str) -> tuple[str, ...]:
    """Return the release ``first`` and all later ones."""
    return RELEASES[RELEASES.index(first) :]


def fixture_path(release: str, name: str) -> Path:
    return Path(__file__).with_name(release) / name


def read_json(release: str, name: str) -> Any:
    return json.loads(fixture_path(release, name).read_text())


def load_state(release: str) -> State:
    """Return the state in the release's backup, at that release's feature level and without any migration.

    To serve it, call ``api.store.load(load_state(release).view())`` on an ``Api`` of local_api.py.
    """
    backup = fixture_path(release, "cluster.o8b")
    return archive.load(backup, recovery_keys.load(backup.parent))[1]


def stored_documents(release: str) -> list[dict[str, Any]]:
    """Return every object in the release's backup as it was stored, without decoding it into today's structs."""
    view = load_state(release).view()
    return [json.loads(each.json) for kind in view.kinds() for each in view.stored_list(kind)]
