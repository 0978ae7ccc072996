"""Computes the backoff for container restarts and for retries of failed steps. Pure.

The backoff doubles from 10 s to 5 min and resets after a container has run for a long time. This matches Kubernetes,
except that the first restart is immediate. Source: Kubernetes, "Pod Lifecycle" (how Pods handle problems with
containers).
"""

from __future__ import annotations

from orchestr8 import limits
from orchestr8.errors import says_disk_is_full
from orchestr8.util.retries import Backoff
from orchestr8.worker.agent.pods.observed import ObservedPod, PodProblem
from orchestr8.worker.runtime.base import RuntimeContainer

ERROR_SHOWN_SECONDS = 2.0  # how long ErrImagePull is shown before it becomes ImagePullBackOff
_BACKOFF = Backoff(limits.RESTART_BACKOFF_SECONDS_FIRST, limits.RESTART_BACKOFF_SECONDS_MAX)
_FULL_DISK_BACKOFF = Backoff(limits.RESTART_BACKOFF_SECONDS_FIRST, limits.FULL_DISK_RETRY_SECONDS)


def backoff_after(observed: ObservedPod, state: RuntimeContainer) -> float:
    """Return the backoff for the following restart if ``state`` is restarted now: 10 s, 20 s ... 5 min."""
    return _BACKOFF.following(0 if _ran_long(state) else observed.backoff_seconds.get(state.name, 0))


def restart_at(observed: ObservedPod, state: RuntimeContainer) -> float:
    """Return when an exited container may restart, in monotonic seconds."""
    ended_at = observed.exits.get(state.id, 0.0)
    return ended_at if _ran_long(state) else ended_at + observed.backoff_seconds.get(state.name, 0.0)


def retry(problem: PodProblem | None, reason: str, message: str, now: float) -> PodProblem:
    """Return the problem with the time of its next retry. Each consecutive failure doubles the delay."""
    tries = problem.tries + 1 if problem is not None else 1
    seconds = (_FULL_DISK_BACKOFF if says_disk_is_full(message) else _BACKOFF).after(tries)
    return PodProblem(reason=reason, message=message, since=now, retry_at=now + seconds, tries=tries)


def _ran_long(state: RuntimeContainer) -> bool:
    if state.started_at is None or state.finished_at is None:
        return False
    return (state.finished_at - state.started_at).total_seconds() >= limits.RESTART_BACKOFF_RESET_SECONDS
