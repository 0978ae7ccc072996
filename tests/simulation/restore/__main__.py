"""Run one restore simulation or a range of seeds: `.venv/bin/python -m tests.simulation.restore SEED [TO]`."""

from __future__ import annotations

import sys
from collections import Counter

from tests.simulation.restore.run import run

first = int(sys.argv[1])
last = int(sys.argv[2]) if len(sys.argv) > 2 else first + 1
counted: Counter[str] = Counter()
for seed in range(first, last):
    try:
        seen = run(seed)
    except BaseException:
        print(f"seed {seed} fails: .venv/bin/python -m tests.simulation.restore {seed}", flush=True)
        raise
    counted[f"{seen.outcome}, {'complete' if seen.complete else 'unchanged'}"] += 1
    counted["kills"] += seen.kills
    counted["watches told to list again"] += seen.expired
    counted["acknowledged writes"] += len(seen.acknowledged)
print(dict(counted))
