"""Decide which parts CI runs in the time that it has."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from tests.runner import parts
from tests.runner.parts import Part, Scope
from tests.runner.record import Record

MINUTES = 65
CLEANUP_SECONDS = 90
_REPORT_SECONDS = 15
CUTOFF_SECONDS = 60 * MINUTES - CLEANUP_SECONDS - _REPORT_SECONDS
_QUICK_SHARE = 1 / 3  # of a part's time with its slow tests; the estimate until the record has a duration
_SPARE_MARGIN = 1.5  # durations vary, and a part that nothing requires is not worth starting on a chance
# With one setup for all, every download is over before the first system test, and overlaps the checks.
_DOWNLOADS = ("packages", "test-packages", "install-packages", "fleet-packages")


@dataclass(frozen=True)
class Plan:
    """``required`` parts always run to their end. ``changed`` parts come next, and ``spare`` ones fill the rest."""

    required: Sequence[Part]
    changed: Sequence[Part]
    spare: Sequence[Part]
    record: Record

    def choose_next(self, started: Sequence[Part], seconds_left: float) -> Part | None:
        """Return the next part to start, or None.

        A changed part waits for the others only if its recorded duration is too long, never because of an estimate. It
        then still starts, because the tests that it reaches can fail.
        """
        names = {part.name for part in started}
        required, changed, spare = (
            [part for part in each if part.name not in names] for each in (self.required, self.changed, self.spare)
        )
        candidates = required
        if seconds_left > 0:
            candidates += [part for part in changed if (self.record.find_seconds(part) or 0) <= seconds_left]
            candidates += sorted(changed, key=self.estimate_seconds)
            candidates += [part for part in spare if _SPARE_MARGIN * self.estimate_seconds(part) <= seconds_left]
        return next(iter(candidates), None)

    def estimate_seconds(self, part: Part) -> float:
        recorded = self.record.find_seconds(part)
        return 60 * part.minutes * (_QUICK_SHARE if part.scope == Scope.QUICK else 1) if recorded is None else recorded


def plan(record: Record, is_green: Callable[[Part], bool]) -> Plan:
    # The simulations have the lowest priority. Without a share of the machine, they would do most of their work after
    # all other parts, when no time may be left.
    simulations = [replace(part.quick(), load=parts.USUAL_LOAD) for part in parts.SIMULATIONS]
    system = [part for part in parts.SYSTEM if part not in parts.SIMULATIONS]
    quick = [replace(part.quick(), setup=tuple(dict.fromkeys((*_DOWNLOADS, *part.setup)))) for part in system]
    changed = [part for part in quick if not is_green(part)]
    spare = record.stalest_first([*system, *parts.PODMAN, *(part for part in quick if part not in changed)])
    return Plan([replace(parts.CHECK, load=0), *simulations], changed, spare, record)
