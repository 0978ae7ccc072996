"""Ask what to do when the leader finds the data of a deleted claim under the name of a new one."""

from __future__ import annotations

import sys
from collections.abc import Callable

import click
from msgspec.structs import replace

from orchestr8.api.operation import EARLIER_DATA
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.cli.applications.app_releases import run_release
from orchestr8.cli.output.failures import OperationError
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import Conflict
from orchestr8.util.terminal_text import sanitized

RESTORE, IGNORE = "restore", "ignore"

deleted_data_option = click.option(
    "--deleted-data",
    type=click.Choice((RESTORE, IGNORE)),
    help="What to do if a new claim's name has data in the trash or the backup target; default: ask.",
)


def release_asking_about_data(
    cluster: Cluster,
    request: ReleaseRequest,
    choice: str | None,
    release: Callable[[Cluster, ReleaseRequest], None] = run_release,
) -> None:
    """Run the release with the value of --deleted-data. A second request reuses the upload and the built image."""
    try:
        release(cluster, replace(request, deleted_data=choice or "refuse"))
    except (OperationError, Conflict) as error:  # a preview raises Conflict
        reasons = [each.reason for each in error.causes] if isinstance(error, Conflict) else [error.reason]
        if EARLIER_DATA not in reasons or not _has_terminal():
            raise
        echo(sanitized(error.message), err=True)
        question = "Restore the data listed first, or ignore it and start empty?"
        answer = click.prompt(question, type=click.Choice((RESTORE, IGNORE)), err=True)
        release(cluster, replace(request, deleted_data=answer))


def _has_terminal() -> bool:
    return sys.stdin.isatty()
