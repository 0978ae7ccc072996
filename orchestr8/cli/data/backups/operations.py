"""Runs the long operations of the backup API."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

from orchestr8.cli.output import printing
from orchestr8.cli.transport.cluster import Cluster, split_lines
from orchestr8.client.failures import from_status
from orchestr8.errors import OutcomeUnknown, Unavailable

_IDLE_TIMEOUT_SECONDS = 60.0


def run_operation(cluster: Cluster, path: str, body: dict[str, str]) -> Any:
    """Start a long operation, show its progress and return its result. Raises the error that the master reports."""
    doing, error = "", None
    with printing.ProgressLine() as progress:
        try:
            for line in split_lines(_stream_operation(cluster, path, body)):
                message = json.loads(line)
                if "result" in message:
                    return message["result"]
                if "error" in message:
                    error = from_status(message["error"])
                    break
                if "step" in message:
                    step = message["step"]
                    doing = step["doing"]
                    progress.update(doing + (f" {step.get('done', 0)}/{step['of']}" if step.get("of") else ""))
            lost = f"{cluster.api.server} closed the connection before the operation finished"
        except Unavailable as cut:
            lost = cut.message
    if error is not None:
        raise error
    if doing == "swapping":
        raise OutcomeUnknown(f"{lost}, while the state was being swapped")
    raise Unavailable(f"{lost}; nothing was changed")


def _stream_operation(cluster: Cluster, path: str, body: dict[str, str]) -> Iterator[bytes]:
    return cluster.api.stream(path, silent_seconds=_IDLE_TIMEOUT_SECONDS, method="POST", body=body)
