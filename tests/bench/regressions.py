"""Compare this checkout with another commit: ``python -m tests.bench.regressions COMMIT MODULE [OPTION ...]``.

Both run the benchmark MODULE with their own code and libraries, in the order base, ours, ours, base, so that a drift in
the machine's speed affects them equally. A figure has regressed only if both of our runs are worse than both others.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from itertools import product
from pathlib import Path

from tests import ROOT
from tests.support.isolation import isolate

_TOLERATED = 1.1
_MORE_IS_BETTER = ("/s", "1/s", "MB/s", "ratio")

Medians = Mapping[tuple[str, str], float]  # by the figure's name and unit


def report(base: Sequence[Medians], ours: Sequence[Medians]) -> str:
    shared = [key for key in ours[0] if all(run.get(key) for run in (*base, *ours))]
    lines = []
    for key in shared:
        exponent = -1 if key[1] in _MORE_IS_BETTER else 1
        factor = min((after[key] / before[key]) ** exponent for before, after in product(base, ours))
        if factor > _TOLERATED:
            lines.append(f"  {factor:.2f} x  {key[0]}")
    return "\n".join([f"{len(lines)} of {len(shared)} figures are more than 10% worse than at the base commit", *lines])


def _measure(checkout: Path, command: Sequence[str], output: Path) -> Medians:
    subprocess.run([checkout / ".venv/bin/python", "-m", *command, "--output", output], cwd=checkout, check=True)
    return {(each["name"], each["unit"]): each["median"] for each in json.loads(output.read_text())["figures"]}


def main(commit: str, *command: str) -> None:
    commit = subprocess.check_output(["git", "rev-parse", "--verify", commit], cwd=ROOT, text=True).strip()
    with tempfile.TemporaryDirectory() as directory:
        base = Path(directory, "base")
        subprocess.run(["git", "clone", "-q", "--shared", "--no-checkout", ROOT, base], check=True)
        subprocess.run(["git", "checkout", "-q", commit], cwd=base, check=True)
        (ROOT / ".tmp").mkdir(exist_ok=True)
        (base / ".tmp").symlink_to(ROOT / ".tmp")  # has the peers' programs
        subprocess.run(["make", "venv"], cwd=base, check=True)
        isolate()  # the base commit may not do so itself
        first, *ours, last = (_measure(each, command, Path(directory, "run.json")) for each in (base, ROOT, ROOT, base))
    print(report((first, last), ours))


if __name__ == "__main__":
    main(*sys.argv[1:])
