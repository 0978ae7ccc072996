"""The record of the parts' latest results, which is kept in the repository.

Each result is one line, and git merges the file by keeping the lines of both sides (see .gitattributes). Reading
applies the lines in the order of their times, so their order in the file does not matter.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from tests.runner.parts import Part, Scope

FILE = "tests/runner/record.txt"
_HEADER = """\
# The latest results of the test parts. The runner writes this file; see docs/development/testing.md.
# PART, SCOPE, RESULT, FINISHED, SECONDS, SEED, and a digest of each area that the part covered
"""
_VERDICTS = {"passed": True, "FAILED": False}


@dataclass(frozen=True)
class Result:
    part: str
    scope: Scope
    has_passed: bool
    finished: datetime
    seconds: int
    seed: int
    digests: Mapping[str, str]

    def replaces(self, earlier: Result) -> bool:
        """A failure ends every success of its part. It stays until a full success, in case a merge restores one."""
        if earlier.part != self.part:
            return False
        if earlier.has_passed == self.has_passed:
            return earlier.scope == self.scope
        return earlier.has_passed or self.scope == Scope.FULL


class Record:
    def __init__(self, results: Iterable[Result] = ()) -> None:
        self.results: list[Result] = []
        for result in sorted(results, key=lambda each: (each.finished, not each.has_passed)):
            self.results = [*(each for each in self.results if not result.replaces(each)), result]

    def why_not_green(self, part: Part, digests: Mapping[str, str]) -> str:
        """Return "" if the part has passed on these inputs, in its scope or a larger one."""
        successes = self._list_successes(part)
        if any(each.digests == digests for each in successes):
            return ""
        if successes:
            tested = successes[-1].digests
            changed = sorted(name for name in {*tested, *digests} if tested.get(name) != digests.get(name))
            return f"changed: {', '.join(changed)}"
        has_failed = any(each.part == part.name and not each.has_passed for each in self.results)
        return f"no {part.scope.name.lower()} run has passed" + " since its failure" * has_failed

    def stalest_first(self, parts: Iterable[Part]) -> list[Part]:
        def last_success(part: Part) -> float:
            return max((each.finished.timestamp() for each in self._list_successes(part)), default=0)

        return sorted(parts, key=last_success)

    def next_seed(self, part: Part, fresh: int) -> int:
        """Keep the seed of a failure until it passes, because another seed could hide the fault."""
        seeds = (each.seed for each in self.results if each.part == part.name and not each.has_passed)
        return next(filter(None, seeds), fresh)

    def find_seconds(self, part: Part) -> int | None:
        """Return the duration of the latest success that ran the same tests."""
        is_quick = part.scope == Scope.QUICK
        alike = [each for each in self._list_successes(part) if (each.scope == Scope.QUICK) == is_quick]
        return alike[-1].seconds if alike else None

    def _list_successes(self, part: Part) -> list[Result]:
        return [
            each for each in self.results if each.part == part.name and each.has_passed and each.scope >= part.scope
        ]


def parse(text: str) -> Record:
    results = []
    for number, line in enumerate(text.splitlines(), start=1):
        if not line.strip() or line.startswith("#"):
            continue
        try:
            results.append(_parse_result(line))
        except (KeyError, ValueError):
            raise SystemExit(f"{FILE}:{number} is not a result; delete that line, or restore the file") from None
    return Record(results)


def _parse_result(line: str) -> Result:
    part, scope, verdict, finished, seconds, seed, *digests = line.split()
    moment = datetime.strptime(finished, "%Y-%m-%dT%H:%M:%S.%f%z")
    areas = dict(each.split("=") for each in digests)
    return Result(part, Scope[scope.upper()], _VERDICTS[verdict], moment, int(seconds), int(seed), areas)


def render(record: Record) -> str:
    """The columns have fixed widths, so that a new result changes no other line."""
    return _HEADER + "".join(
        f"{each.part:<24} {each.scope.name.lower():<5} {'passed' if each.has_passed else 'FAILED'} "
        f"{each.finished.isoformat(timespec='milliseconds')} {each.seconds:>5} {each.seed:>10}  "
        + " ".join(f"{name}={digest}" for name, digest in each.digests.items())
        + "\n"
        for each in sorted(record.results, key=lambda each: (each.part, each.scope))
    )


def load(root: Path) -> Record:
    return parse((root / FILE).read_text())


def add(root: Path, result: Result, parts: Sequence[Part]) -> None:
    """Add a result, and drop those of parts that no longer exist. Several runs may do this at once."""
    path, names = root / FILE, {part.name for part in parts}
    directory = os.open(path.parent, os.O_RDONLY)
    try:
        fcntl.flock(directory, fcntl.LOCK_EX)
        kept = [each for each in load(root).results if each.part in names and not result.replaces(each)]
        unfinished = path.with_suffix(".new")
        unfinished.write_text(render(Record([*kept, result])))
        unfinished.replace(path)
    finally:
        os.close(directory)
