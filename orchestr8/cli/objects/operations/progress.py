"""Start or follow long work that the leader runs, and show its progress."""

from __future__ import annotations

import json
import sys
from typing import Any
from urllib.parse import quote

import click

from orchestr8.api.operation import BUILD_LOG, operation_command
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure, OperationError
from orchestr8.cli.output.operation_output import OutputPrinter
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, split_lines
from orchestr8.client.failures import from_status
from orchestr8.errors import OutcomeUnknown, TooManyRequests, Unavailable
from orchestr8.util.sizes import format_size
from orchestr8.util.terminal_text import sanitized

OPERATIONS_PATH = "/orchestr8/v1/operations"
RECONNECT_LIMIT_SECONDS = 60.0
_SILENT_SECONDS = 30.0  # the master sends a line every second
_RECONNECT_SECONDS = 2.0
_OUTCOME_UNKNOWN = 8


def run_with_progress(
    cluster: Cluster,
    path: str,
    body: dict[str, Any] | None,
    done: str,
    *,
    silent_seconds: float = _SILENT_SECONDS,
    printer: OutputPrinter | None = None,
    reconnect_seconds: float = RECONNECT_LIMIT_SECONDS,
) -> Any:
    """Start long work (master/operations/progress.py), show its progress on a terminal, and return its result.

    If the work is a stored operation, it is followed through other masters after a lost connection. ``done`` follows
    the number of bytes, as in "5 MiB copied". Without a ``body``, the request is a GET. ``reconnect_seconds`` is how
    long no master may be reachable.
    """
    is_start = body is not None and not path.startswith(OPERATIONS_PATH)
    follower = _Follower(cluster, done, printer or OutputPrinter(), reconnect_seconds, is_start=is_start)
    try:
        with printing.ProgressLine() as progress:
            last = follower.last_line(progress, path, body, silent_seconds)
    except KeyboardInterrupt:
        if follower.name:
            echo(f"\nOperation {follower.name} continues in the cluster.", err=True)
            click.echo(f"To follow it: {follower.command('follow')}", err=True)
            click.echo(f"To cancel it: {follower.command('cancel')}", err=True)
        raise
    if error := last.get("error"):
        reason = error.get("reason") or "Conflict"
        if "hint" in last or (error.get("code") == 409 and reason not in ("Conflict", "AlreadyExists")):
            raise OperationError(error["message"], last.get("hint", ""), reason)
        raise from_status(error)
    return last["result"]


class _Follower:
    """Reads lines of progress. ``name`` is the operation's, once a master has sent it."""

    def __init__(
        self, cluster: Cluster, done: str, printer: OutputPrinter, reconnect_seconds: float, *, is_start: bool
    ) -> None:
        self.name = ""
        self._namespace = ""
        self._cluster = cluster
        self._done = done
        self._is_start = is_start
        self._failures = 0
        self._overtaken = ""  # a step whose log has already been printed
        self._printer = printer
        self._reconnect_seconds = reconnect_seconds

    def command(self, verb: str) -> str:
        return operation_command(verb, self.name, self._namespace)

    def last_line(self, progress: printing.ProgressLine, path: str, body: Any, silent_seconds: float) -> dict[str, Any]:
        while True:
            try:
                return self._read(progress, path, body, silent_seconds)
            except (Unavailable, OutcomeUnknown, TooManyRequests) as error:
                if not self.name:
                    raise
                self._failures += 1
                if self._failures * _RECONNECT_SECONDS > self._reconnect_seconds:
                    raise Failure(
                        f"operation {self.name} continues in the cluster, but no master reports on it: {error.message}",
                        f"follow it with `{self.command('follow')}`, or cancel it with `{self.command('cancel')}`",
                        _OUTCOME_UNKNOWN,
                    ) from error
            progress.update(f"reconnecting to follow operation {self.name}")
            self._cluster.api.next_server()
            self._cluster.clock.sleep(_RECONNECT_SECONDS)
            path, body, silent_seconds = operation_path(self._namespace, self.name), None, _SILENT_SECONDS

    def _read(self, progress: printing.ProgressLine, path: str, body: Any, silent_seconds: float) -> dict[str, Any]:
        api, method = self._cluster.api, "GET" if body is None else "POST"
        for line in split_lines(api.stream(path, silent_seconds=silent_seconds, method=method, body=body)):
            message: dict[str, Any] = json.loads(line)
            if "result" in message or "error" in message:
                return message
            if "operation" in message:
                if self._is_start and not self.name and not message["isNew"]:
                    echo(f"note: following operation {message['operation']}, which is already running", err=True)
                self.name, self._namespace, self._failures = message["operation"], message["namespace"], 0
            self._show(progress, message)
        raise Unavailable(
            f"{api.server} closed the connection before it finished: see "
            f"`orchestr8 get operations -n {self._cluster.namespace}`"
        )

    def _show(self, progress: printing.ProgressLine, message: dict[str, Any]) -> None:
        """Outside a terminal, each update is a line of its own, so it must say something and be in its place."""
        self._printer.print_lines(lines := message.get("output", ()))
        total = f" of {format_size(message['total'])}" if message.get("total") else ""
        amount = f"{format_size(message['bytes'])}{total} {self._done}" if message["bytes"] or total else ""
        text = sanitized(message.get("step") or amount)
        if lines and lines[-1][1] == BUILD_LOG:
            self._overtaken = text
        if sys.stderr.isatty() or text not in ("", self._overtaken):
            progress.update(text or "in progress")


def operation_path(namespace: str, name: str) -> str:
    return f"{OPERATIONS_PATH}/{quote(namespace)}/{quote(name, safe='')}"
