"""Print the log stream that a master merges from many pods (master/logs/)."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator, Mapping
from typing import Any

from orchestr8 import errors
from orchestr8.cli.output.failures import NOT_FOUND, Failure, failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, split_lines
from orchestr8.client.resources import with_query
from orchestr8.util.terminal_text import program_output

Event = dict[str, Any]


def open_merged(cluster: Cluster, query: Mapping[str, Any], subpath: str = "") -> Iterator[Event]:
    """Yield the events of the stream. If the master rejects the request, reading the first event raises."""
    path = with_query(f"/orchestr8/v1/logs/namespaces/{cluster.namespace}{subpath}", dict(query))
    return map(json.loads, split_lines(cluster.api.stream(path)))


def print_merged(
    events: Iterator[Event],
    *,
    prefix: bool,
    timestamps: bool,
    limit_bytes: int | None,
    is_search: bool,
) -> list[Failure]:
    """Print the log lines and any failures, and return the failures. Prefix lines once a second container appears.

    ``is_search`` means that the master chooses the pods. It is then a failure if it finds none.
    """
    out, left_bytes = program_output(sys.stdout), limit_bytes
    first_source: tuple[str, str] | None = None
    failed: list[Failure] = []
    for event in events:
        if event["type"] == "line":
            head = f"[{event['pod']}/{event['container']}] " if prefix else ""
            head += f"{event['time']} " if timestamps else ""
            data = f"{head}{event['text']}\n".encode(errors="surrogateescape")[:left_bytes]
            out.write(data)
            out.flush()
            if left_bytes is not None and not (left_bytes := left_bytes - len(data)):
                break
        elif event["type"] == "source":
            first_source = first_source or (event["pod"], event["container"])
            prefix = prefix or first_source != (event["pod"], event["container"])
        elif event["type"] == "note" and event["code"]:
            failed.append(failure(errors.from_code(event["code"], event["message"])))
            failed[-1].show()
        elif event["type"] == "note":
            echo(event["message"], err=True)
    if is_search and not (first_source or failed):
        message = "no pod with logs was found; --deleted includes deleted pods, by default for 7 days"
        failed.append(Failure(message, exit_code=NOT_FOUND))
        failed[-1].show()
    return failed
