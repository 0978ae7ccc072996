"""Fault injection at the points named in orchestr8/raft/faultpoints.py, for simulations and real processes.

`python -m tests.simulation.faultpoints POINT=exit [POINT=wait:SECONDS] [POINT=full] -- ARGUMENTS` runs `orchestr8
ARGUMENTS` with those faults. ``exit`` terminates the process immediately, like SIGKILL, and ``full`` raises ENOSPC.
`POINT@3=exit` triggers the third time that the point is reached.
"""

from __future__ import annotations

import errno
import os
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Literal, get_args

import trio

from orchestr8.__main__ import main
from orchestr8.raft import faultpoints
from orchestr8.raft.faultpoints import Point

Action = Literal["crash", "wait", "full"]
POINTS: tuple[str, ...] = get_args(Point)
EXIT_CODE = 137  # same as after SIGKILL


@dataclass
class Plan:
    """Faults planned for simulated masters.

    When a master reaches a point where it should crash, ``crash(name)`` is started as a task.
    """

    crash: Callable[[str], Awaitable[object]]
    nursery: trio.Nursery
    wait_seconds: Callable[[], float]
    record: Callable[..., None]
    planned: dict[tuple[str, str], Action] = field(default_factory=dict)  # (point, master) -> one-time action
    hit: Counter[str] = field(default_factory=Counter)

    async def reached(self, point: Point, me: str) -> None:
        action = self.planned.pop((point, me), None)
        if action is None:
            return
        self.hit[point] += 1
        self.record("{} reaches {}: {}", me, point, action)
        match action:
            case "crash":
                self.nursery.start_soon(self.crash, me)
                await trio.sleep_forever()
            case "wait":
                await trio.sleep(self.wait_seconds())
            case "full":
                raise OSError(errno.ENOSPC, "no space left on device")


def arm_process(specs: list[str]) -> None:
    """Arm the points in ``specs``, each POINT[@NTH]=ACTION. Raise ValueError for an unknown point or action."""
    actions: dict[str, tuple[int, str]] = {}
    for spec in specs:
        where, _, action = spec.partition("=")
        point, _, nth = where.partition("@")
        if point not in POINTS or action.partition(":")[0] not in ("exit", "wait", "full"):
            raise ValueError(f"{spec}: want POINT[@NTH]=exit|wait:SECONDS|full with a POINT of {POINTS}")
        actions[point] = (int(nth or 1), action)
    reached: Counter[str] = Counter()

    def due(point: str) -> str:
        reached[point] += 1
        nth, action = actions.get(point, (0, ""))
        return action if reached[point] == nth else ""

    async def act(point: Point, _me: str) -> None:
        action, _, seconds = due(point).partition(":")
        if action == "wait":
            await trio.sleep(float(seconds))
        else:
            _act_at_once(action)

    def act_in_thread(point: Point) -> None:
        action, _, seconds = due(point).partition(":")
        if action == "wait":
            time.sleep(float(seconds))
        else:
            _act_at_once(action)

    faultpoints.arm(act, act_in_thread)


def _act_at_once(action: str) -> None:
    if action == "exit":
        os._exit(EXIT_CODE)
    if action == "full":
        raise OSError(errno.ENOSPC, "no space left on device")


def _main() -> None:
    split = sys.argv.index("--")
    arm_process(sys.argv[1:split])
    sys.argv = ["orchestr8", *sys.argv[split + 1 :]]
    main()


if __name__ == "__main__":
    _main()
