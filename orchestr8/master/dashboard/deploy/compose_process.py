"""Run compose_plan.py in a child process.

Aliases, variables and ``volumes_from`` can make a small file arbitrarily expensive, and a thread cannot be stopped.
The master also never has to load the converter.
"""

from __future__ import annotations

import signal
import sys
from pathlib import Path
from weakref import WeakValueDictionary

import msgspec
import trio

import orchestr8
from orchestr8 import limits
from orchestr8.errors import BadRequest
from orchestr8.master.apiserver.fairness.budget import account_of
from orchestr8.master.dashboard.deploy.messages import ComposeRequest, DeployPlan
from orchestr8.util.limited_programs import ChildLimits, DiskLimitExceeded, run_limited
from orchestr8.util.trees import temporary_directory

CPU_SECONDS = 3.0
_MAX_OBJECTS = 250  # each one is validated with a dry run, and a service has about five
_LIMITS = ChildLimits(memory_bytes=192 * limits.MIB, disk_bytes=4 * limits.MIB, output_bytes=2 * limits.MIB)
_TOO_LARGE = "This project is too large for the dashboard: deploy it with `orchestr8 compose up`"
_SLOT = trio.CapacityLimiter(1)
_TURNS = WeakValueDictionary[str, trio.Lock]()  # each account has at most one request waiting for the slot


async def plan_in_child(request: ComposeRequest, user: str) -> DeployPlan:
    """Return the plan. Raises BadRequest."""
    command = (sys.executable, "-P", "-B", "-m", f"{__package__}.compose_plan", str(CPU_SECONDS))
    environment = {"HOME": "/", "PYTHONPATH": str(Path(orchestr8.__file__).parents[1])}
    async with _TURNS.setdefault(account_of(user), trio.Lock()), _SLOT:
        with temporary_directory("orchestr8-compose-") as directory:
            try:
                child = await run_limited(command, directory, environment, _LIMITS, msgspec.json.encode(request))
            except DiskLimitExceeded as error:
                raise BadRequest(_TOO_LARGE) from error
    if child.status in (-signal.SIGPROF, -signal.SIGKILL) or "MemoryError" in child.errors:
        raise BadRequest(_TOO_LARGE)
    if child.status != 0:
        raise RuntimeError(f"the Compose converter exited with status {child.status}: {child.errors}")
    result: DeployPlan | str = msgspec.json.decode(child.output, type=DeployPlan | str)
    if isinstance(result, str):
        raise BadRequest(result)
    if len(result.steps) > _MAX_OBJECTS:
        raise BadRequest(_TOO_LARGE)
    return result
