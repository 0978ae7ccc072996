"""Run the rows of the chosen modules on one cluster. The exit code is 1 if one fails or misses its target."""

from __future__ import annotations

import argparse
import sys
from functools import partial
from pathlib import Path

from tests.bench import machine
from tests.bench.everyday import data, releases
from tests.bench.everyday.bench import open_bench
from tests.bench.figures import Figure
from tests.bench.run import Run, parts_of

_PARTS = {
    "releases": releases.measure,
    "data": data.measure,
}


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.everyday", description=__doc__)
    parser.add_argument("--only", default=",".join(_PARTS))
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--output", type=Path, default=machine.ROOT / ".tmp" / "bench-everyday.json")
    options = parser.parse_args()
    run = Run("tests.bench.everyday", parts_of(options.only, list(_PARTS)))
    with open_bench() as bench:
        run.figures.append(Figure("`run` plus `wait` for one pod", "s", bench.yardstick))
        for name, measure in _PARTS.items():
            run.part(name, partial(measure, bench, options.rounds))
    return run.finish(options.output) or int(any(each.met is False for each in run.figures))


if __name__ == "__main__":
    sys.exit(main())
