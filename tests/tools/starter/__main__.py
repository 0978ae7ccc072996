"""Try the given directories, or else the generated projects, and print a line for each. Needs root."""

from __future__ import annotations

import argparse
import collections
import re
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from tests.tools.starter.images import hide_hybrid_cgroups
from tests.tools.starter.node_projects import node_trials
from tests.tools.starter.python_projects import python_trials
from tests.tools.starter.trial import Trial, run_trial


def _trials(directories: list[Path], names: list[str]) -> Iterator[Trial]:
    for each in directories:
        yield Trial(re.sub("[^a-z0-9]+", "-", "-".join(each.resolve().parts[-2:]).lower()).strip("-"), each)
    if not directories:
        yield from node_trials(names)
        yield from python_trials(names)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directories", nargs="*", type=Path)
    parser.add_argument("--only", action="append", default=[], metavar="NAME", help="a generated project")
    arguments = parser.parse_args()
    hide_hybrid_cgroups()
    counts: collections.Counter[str] = collections.Counter()
    for trial in _trials(arguments.directories, arguments.only):
        start = time.monotonic()
        outcome = run_trial(trial)
        counts[outcome.result] += 1
        print(f"{outcome.result:8} {trial.name} ({time.monotonic() - start:.0f} s) {outcome.detail}", flush=True)
    print(dict(counts))
    return int(bool(counts["failed"] if arguments.directories else counts.keys() - {"served"}))


if __name__ == "__main__":
    sys.exit(main())
