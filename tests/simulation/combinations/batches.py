"""Set up a cluster once for several seeds, and fork for each, because the setup is a third of a seed's cost."""

from __future__ import annotations

import os
import pickle
import shutil
import tempfile
from collections import defaultdict
from collections.abc import Iterable, Sequence
from pathlib import Path

from tests.simulation import steady
from tests.simulation.combinations.run import check, generate
from tests.simulation.combinations.scenario import Scenario
from tests.simulation.results import Found

_BATCH_SEEDS = 40


def split_by_setup(seeds: Iterable[int]) -> list[list[Scenario]]:
    groups = defaultdict(list)
    for scenario in map(generate, seeds):
        groups[scenario.setup].append(scenario)
    return [
        each[start : start + _BATCH_SEEDS] for each in groups.values() for start in range(0, len(each), _BATCH_SEEDS)
    ]


def run_batch(scenarios: Sequence[Scenario]) -> Found:
    """Run scenarios that have the same setup: the last in this process, and the others in its children, in turn."""
    found, own = Found(), scenarios[-1]

    def fork_for_others(home: Path) -> Scenario:
        nonlocal own
        saved, directory = shutil.copytree(home, Path(scratch, "home"), symlinks=True), Path.cwd()
        for scenario in scenarios[:-1]:
            if not (pid := steady.fork()):
                own = scenario
                break
            os.waitpid(pid, 0)
            found.add(pickle.loads(Path(scratch, str(scenario.seed)).read_bytes()))
            shutil.copytree(saved, home, symlinks=True)  # the child has removed it
            os.chdir(directory)
        return own

    with tempfile.TemporaryDirectory() as scratch:
        try:
            result = check(own, fork_for_others)
        except Exception as error:  # noqa: BLE001 - reported with its seed
            result = error
        if own is not scenarios[-1]:
            Path(scratch, str(own.seed)).write_bytes(pickle.dumps(Found.of(own.seed, result)))
            os._exit(0)
    for scenario in scenarios[found.seeds :]:  # more than one only if the setup has failed
        found.add(Found.of(scenario.seed, result))
    return found
