"""The `wait` command."""

from __future__ import annotations

import re
from collections.abc import Callable
from shlex import quote
from typing import Any

import click

from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.objects.selection import SelectionOptions, with_selection_options
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import TIMED_OUT, Failure
from orchestr8.cli.output.output_formats import OutputFormat, OutputFormatType, parse_path
from orchestr8.cli.transport.cluster import Cluster, duration_seconds
from orchestr8.errors import BadRequest, NotFound, Unavailable

Document = dict[str, Any]
Check = Callable[[Document | None], bool]  # the argument is None if the object does not exist
_POLL_SECONDS = 0.2
_MAX_WAIT_SECONDS = 7 * 86_400.0
_BY_PATH = re.compile(r"(\{.*\})(?:=(.*))?", re.DOTALL)


@click.command(
    epilog="""\b
Examples:
  orchestr8 wait --for=condition=Ready pod/web-1 --timeout=2m
  orchestr8 wait --for=condition=Complete job/tidy
  orchestr8 wait --for=delete pods -l app=web
  orchestr8 wait --for=jsonpath='{.status.phase}'=Running pods --all
"""
)
@click.argument("what", nargs=-1, metavar="KIND NAME | KIND/NAME...", shell_complete=complete_names())
@click.option(
    "--for",
    "conditions",
    multiple=True,
    required=True,
    metavar="CONDITION",
    help="create, delete, condition=NAME[=VALUE] or jsonpath='{PATH}'[=VALUE]; repeat it to wait for each in turn.",
)
@click.option(
    "--timeout",
    default="30s",
    show_default=True,
    metavar="TIME",
    help="How long to wait; 0 checks once, -1 waits a week.",
)
@click.option("-o", "--output", "output_format", type=OutputFormatType(), help="Print the objects in this format.")
@with_selection_options
@with_cluster
def wait(
    cluster: Cluster,
    what: tuple[str, ...],
    conditions: tuple[str, ...],
    timeout: str,
    output_format: OutputFormat | None,
    selection: SelectionOptions,
) -> None:
    """Wait until objects meet a condition."""
    checks = [(text, _parse_condition(text)) for text in conditions]
    limit = _MAX_WAIT_SECONDS if timeout.startswith("-") else duration_seconds(timeout)
    deadline = cluster.clock.monotonic_seconds() + limit
    sender = ChangeSender(output_format, "none")
    items = selection.items(cluster, what)
    if not items and conditions != ("delete",):
        raise NotFound("no matching resources found")
    overdue, has_responded = [], False
    with printing.ProgressLine() as progress:
        for text, check in checks:
            for item in items:
                first_uid = None
                while True:
                    try:
                        document = cluster.get(item)
                    except NotFound:
                        if text not in ("create", "delete"):
                            raise
                        document = None
                    except Unavailable:
                        # Outlast an election or a restart, but report at once a cluster that never responded.
                        if not has_responded or cluster.clock.monotonic_seconds() >= deadline:
                            raise
                        cluster.clock.sleep(_POLL_SECONDS)
                        continue
                    has_responded = True
                    if text == "delete" and document is not None:
                        # A controller can create a replacement with the same name between two polls.
                        uid = document["metadata"].get("uid")
                        first_uid = first_uid or uid
                        if uid != first_uid:
                            document = None
                    if check(document):
                        if document is not None or text != "delete":
                            sender.show(item, document or {}, "condition met")
                        break
                    if cluster.clock.monotonic_seconds() >= deadline:
                        overdue.append(item)
                        break
                    progress.update(f"waiting for {text} of {item.text}")
                    cluster.clock.sleep(_POLL_SECONDS)
    if overdue:
        raise Failure(
            f"timed out waiting for {' and '.join(conditions)} of {', '.join(each.text for each in overdue)}",
            f"for details: orchestr8 describe {quote(overdue[0].text)} -n {overdue[0].namespace or cluster.namespace}",
            TIMED_OUT,
        )


def _parse_condition(text: str) -> Check:
    """Return the check for one value of --for. Raises BadRequest."""
    check_type, _, rest = text.partition("=")
    if text.lower() == "create":
        return lambda document: document is not None
    if text.lower() == "delete":
        return lambda document: document is None
    if check_type == "condition" and rest:
        name, _, value = rest.partition("=")
        return lambda document: _has_condition(document or {}, name, value or "true")
    if check_type == "jsonpath":
        parts = _BY_PATH.fullmatch(rest.strip("'\""))
        if parts is None:
            raise BadRequest(f"--for={text}: expected a form like jsonpath='{{.status.phase}}'=Running")
        path, value = parse_path(parts[1]), parts[2]
        return lambda document: _has_value(path.find(document), value)
    raise BadRequest(f"--for={text}: expected create, delete, condition=NAME[=VALUE] or jsonpath='{{PATH}}'[=VALUE]")


def _has_condition(document: Document, name: str, value: str) -> bool:
    """Return whether the condition has this value and refers to the object's current generation."""
    status = document.get("status") or {}
    for each in status.get("conditions") or ():
        if each.get("type", "").lower() == name.lower():
            generation = each.get("observedGeneration") or status.get("observedGeneration")
            is_old = generation is not None and generation < document["metadata"].get("generation", 0)
            return not is_old and each.get("status", "").lower() == value.lower()
    return False


def _has_value(values: list[Any], value: str | None) -> bool:
    """Return whether the JSONPath result equals ``value``. Raises BadRequest unless it is a single scalar."""
    if value is None or not values:
        return bool(values)
    if len(values) > 1 or isinstance(values[0], dict | list):
        raise BadRequest("the JSONPath must select a single scalar value")
    text = str(values[0]).lower() if isinstance(values[0], bool) else str(values[0])
    return text == value.strip("'\"")
