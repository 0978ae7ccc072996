"""Run one scenario of concurrent actions, print what happened, and optionally shrink it.

To search many seeds: python -m tests.simulation combinations --seeds 200
"""

from __future__ import annotations

import argparse
import sys

from tests.simulation import parallel
from tests.simulation.combinations.run import generate, run
from tests.simulation.combinations.scenario import Scenario
from tests.simulation.combinations.shrink import shrink


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.combinations", description=__doc__)
    parser.add_argument("scenario", help="a seed, or a scenario such as 'seed=1 copy=15; 0s move db'")
    parser.add_argument("--shrink", nargs="?", const="", metavar="KIND", help="keep the first finding with this text")
    asked = parser.parse_args()
    parallel.be_quiet()
    scenario = generate(int(asked.scenario)) if asked.scenario.isdecimal() else Scenario.parse(asked.scenario)
    outcome = run(scenario, stops_at=lambda finding: asked.shrink is not None and asked.shrink in finding.kind)
    if asked.shrink is not None and (kind := next((f.kind for f in outcome.findings if asked.shrink in f.kind), "")):

        def fails(candidate: Scenario) -> bool:
            nonlocal outcome
            result = run(candidate, stops_at=lambda finding: finding.kind == kind)
            if has_failed := any(each.kind == kind for each in result.findings):
                outcome = result
                print(f"still fails: {candidate}", file=sys.stderr)
            return has_failed

        shrink(scenario, fails)
    print(outcome.story.text())
    print(outcome.describe() if outcome.findings else f"nothing found in '{scenario}'")
    return int(bool(outcome.findings))


if __name__ == "__main__":
    sys.exit(main())
