"""The latest result of each part of `make test-all`, and the order of the next run."""

from __future__ import annotations

import dataclasses
import json
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.runner.parts import Part
from tests.runner.repository import UNCOMMITTED


@dataclass(frozen=True)
class Result:
    has_passed: bool
    commit: str
    seed: int
    seconds: float
    finished_at: float

    def is_green_on(self, commit: str) -> bool:
        """Uncommitted changes may differ from those that were tested, so nothing is green on them."""
        return self.has_passed and self.commit == commit and not commit.endswith(UNCOMMITTED)


def load(directory: Path) -> dict[str, Result]:
    return {path.stem: Result(**json.loads(path.read_text())) for path in directory.glob("*.json")}


def save(directory: Path, name: str, result: Result) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    unfinished = directory / f"{name}.new"
    unfinished.write_text(json.dumps(dataclasses.asdict(result)))
    unfinished.replace(directory / f"{name}.json")


def stalest_first(parts: Sequence[Part], results: Mapping[str, Result]) -> list[Part]:
    return sorted(parts, key=lambda part: results[part.name].finished_at if part.name in results else 0)


def not_green(parts: Sequence[Part], results: Mapping[str, Result], commit: str) -> list[Part]:
    return [part for part in parts if part.name not in results or not results[part.name].is_green_on(commit)]


def next_seed(last: Result | None, fresh: int) -> int:
    """Keep the seed of a failure until it passes, because another seed could hide the fault."""
    return fresh if last is None or last.has_passed else last.seed


def format_table(parts: Sequence[Part], results: Mapping[str, Result]) -> str:
    rows = [("PART", "RESULT", "COMMIT", "SEED", "MINUTES", "FINISHED")]
    for part in parts:
        if result := results.get(part.name):
            outcome = "green" if result.is_green_on(result.commit) else "passed" if result.has_passed else "FAILED"
            finished = time.strftime("%Y-%m-%d %H:%M", time.localtime(result.finished_at))
            rows.append((part.name, outcome, result.commit, str(result.seed), f"{result.seconds / 60:.1f}", finished))
        else:
            rows.append((part.name, "not run", "", "", "", ""))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join("  ".join(map(str.ljust, row, widths)).rstrip() for row in rows)
