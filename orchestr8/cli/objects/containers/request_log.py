"""Print the requests that the proxies have logged, for `logs --requests`."""

from __future__ import annotations

import sys
from collections.abc import Iterator

from orchestr8 import errors
from orchestr8.cli.objects.containers.merged_logs import Event
from orchestr8.cli.output.failures import Failure, failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.util.terminal_text import program_output

_SAMPLED = "note: a site was too busy to log every request; a line marked (1 of N) stands for N with a similar outcome"


def print_requests(events: Iterator[Event], *, is_following: bool) -> list[Failure]:
    """Print the requests and any failures, and return the failures."""
    out, has_printed, is_sampled = program_output(sys.stdout), False, False
    failed: list[Failure] = []
    for event in events:
        if event["type"] == "request":
            if event["weight"] > 1 and not is_sampled:
                is_sampled = True
                echo(_SAMPLED, err=True)
            out.write(f"{_format(event)}\n".encode())
            out.flush()
            has_printed = True
        elif event["type"] == "note" and event["code"]:
            failed.append(failure(errors.from_code(event["code"], event["message"])))
            failed[-1].show()
        elif event["type"] == "note":
            echo(event["message"], err=True)
    if not (has_printed or failed or is_following):
        echo("No matching requests were logged.", err=True)
    return failed


def _format(request: Event) -> str:
    sample = f" (1 of {request['weight']})" if request["weight"] > 1 else ""
    outcome = f"{request['status']} {request['durationMilliseconds']:>5}ms"
    target = request["host"] + request["path"] if request["path"].startswith("/") else request["host"]
    return f"{request['time']} {request['id']} {outcome} {request['method']} {target}{sample}"
