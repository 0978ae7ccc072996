"""Have the masters confine a namespace before a user gets a role that can create pods in it."""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

from orchestr8.cli.output.printing import print_warnings
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.http import ApiClient


def prepare_grant(api: ApiClient, namespace: str, binding: dict[str, Any], *, dry_run: bool = False) -> None:
    """Print what the masters have changed. Raises API errors if the binding must not be created."""
    path = f"/orchestr8/v1/grants/{quote(namespace, safe='')}{'?dryRun=All' if dry_run else ''}"
    result = api.request("POST", path, binding).json()
    for note in result["notes"]:
        echo(note, err=True)
    print_warnings(result["warnings"])
