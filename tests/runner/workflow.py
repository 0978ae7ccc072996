"""``python -m tests.runner.workflow EVENT``: list the jobs of the GitHub workflow, one for each part."""

from __future__ import annotations

import json
import sys

from tests.runner import parts

_SETUP_MINUTES = 20


def list_jobs(event: str) -> list[dict[str, str | int]]:
    """Return each job's arguments of `make`, and a time limit of twice its usual time."""
    if event in ("schedule", "workflow_dispatch"):
        jobs = {f"test-all ONLY={part.name}": part.minutes for part in parts.ALL}
    else:
        jobs = {"check": parts.CHECK.minutes, "test": parts.UNIT.minutes + parts.DEMO.minutes}
        jobs |= {f"test-system ONLY={part.name}": part.minutes for part in parts.SYSTEM}
    return [{"arguments": arguments, "minutes": _SETUP_MINUTES + 2 * minutes} for arguments, minutes in jobs.items()]


if __name__ == "__main__":
    print(f"jobs={json.dumps(list_jobs(sys.argv[1]))}")
