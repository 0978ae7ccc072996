"""Run some or all parts of the tests, and say what was not run. See docs/development/testing.md."""

from __future__ import annotations

import argparse
import os
import secrets
import sys
import time
from collections.abc import Callable, Sequence

from tests import ROOT
from tests.runner import history, parts, report, repository, selection
from tests.runner.execution import Execution, Outcome
from tests.runner.parts import Part
from tests.runner.report import join_names

_LOGS = ROOT / ".tmp/results"
_HISTORY = _LOGS / "test-all"
_SEEDS_MAX = 1_000_000_000
_OTHER_VERSIONS = f"other versions of Podman, and minimal hosts: {join_names((*parts.PODMAN, *parts.DEBIAN))}"
_FRESH_SEEDS = "fresh seeds; `make test-all` runs these and everything above"


def run_system(only: str, quick: bool, dry_run: bool) -> bool:
    chosen = _choose(only, parts.SYSTEM) if only else parts.SYSTEM
    outcomes = _execute(
        Execution(_LOGS, _announce, _print_end), [it.quick() if quick else it for it in chosen], dry_run
    )
    not_run = _describe_unfinished(chosen, outcomes)
    if omitted := report.count_omitted(outcomes):
        not_run.append(f"{omitted} tests that are marked as slow")
    if others := [part for part in parts.SYSTEM if part not in chosen]:
        not_run.append(f"other parts: {join_names(others)}")
    print(report.describe_not_run([*not_run, _OTHER_VERSIONS, "the VM tests", _FRESH_SEEDS]))
    return dry_run or _conclude(chosen, outcomes, lambda it: f"make test-system ONLY={it.name}" + " QUICK=1" * quick)


def run_changed(since: str, dry_run: bool) -> bool:
    base, files = repository.find_base(since), repository.list_files()
    changed = repository.list_changes(base)
    if not changed:
        print(f"Nothing has changed since {base}, so no test was run. Pass SINCE=COMMIT to test earlier changes.")
        return True
    selected = selection.select(changed, files)
    system = selected.narrow((parts.DEMO, *parts.SYSTEM))
    print(f"Files changed since {base}: {len(changed)}. Areas: {', '.join(selected.areas) or 'only tests'}.")
    print("Selected the checks, all unit tests, and " + ("these system tests:" if system else "no system tests."))
    for part in system:
        print(f"  {part.name}: " + (" ".join(part.tests) if dry_run else f"{len(part.tests)} files"))
    chosen = [part.with_environment(PYTEST_ADDOPTS="--exitfirst") for part in (parts.CHECK, parts.UNIT, *system)]
    outcomes = _execute(Execution(_LOGS, _announce, _print_end, stop_on_failure=True), chosen, dry_run)
    not_run = _describe_unfinished(chosen, outcomes)
    others = {file for file in filter(selection.is_test, files) if any(each.contains(file) for each in parts.SYSTEM)}
    if others := others - set(selected.files):
        not_run.append(f"{len(others)} files of system tests in other areas")
    needed = f"this change needs `make test-vm ONLY={','.join(selected.vms)}`"
    vms = f"the VM tests; {needed if selected.vms else 'this change needs none'}"
    print(report.describe_not_run([*not_run, _OTHER_VERSIONS, vms, _FRESH_SEEDS]))
    return dry_run or _conclude(chosen, outcomes, lambda _: f"make test-changed SINCE={base}")


def run_all(only: str, seed: int | None, dry_run: bool) -> bool:
    """Run the parts that are not green on this commit. If all are, run them again with new seeds."""
    results, fresh = history.load(_HISTORY), 1 + secrets.randbelow(_SEEDS_MAX)
    due = _choose(only, parts.ALL) if only else history.not_green(parts.ALL, results, repository.current_commit())
    seeds = {
        part.name: history.next_seed(results.get(part.name), fresh) if seed is None else seed for part in parts.ALL
    }
    chosen = [
        part.with_environment(O8_SEED=str(seeds[part.name]))
        for part in history.stalest_first(due or parts.ALL, results)
    ]
    commits: dict[str, str] = {}

    def start(part: Part) -> None:
        commits[part.name] = repository.current_commit()
        _announce(part)

    def end(outcome: Outcome) -> None:
        name = outcome.part.name
        commit = commits[name]
        if commit != repository.current_commit():
            commit = commit.removesuffix(repository.UNCOMMITTED) + repository.UNCOMMITTED
        history.save(
            _HISTORY, name, history.Result(outcome.has_passed, commit, seeds[name], outcome.seconds, time.time())
        )
        _print_end(outcome)

    print(f"Parts to run, the stalest first: {join_names(chosen)}", flush=True)
    outcomes = _execute(Execution(_LOGS, start, end), chosen, dry_run)
    results, commit = history.load(_HISTORY), repository.current_commit()
    print(f"\n{history.format_table(parts.ALL, results)}")
    finished = {outcome.part.name for outcome in outcomes}
    left = [part for part in history.not_green(parts.ALL, results, commit) if part.name not in finished]
    not_run = [f"parts that are not green on {commit}, with which `make test-all` continues: {join_names(left)}"]
    print(report.describe_not_run([*(not_run if left else []), "the fuzzers (`make fuzz`) and the benchmarks"]))
    return dry_run or _conclude(chosen, outcomes, lambda it: f"make test-all ONLY={it.name} SEED={seeds[it.name]}")


def _execute(execution: Execution, chosen: Sequence[Part], dry_run: bool) -> list[Outcome]:
    if dry_run:
        print("This is a dry run, so nothing is started.")
        return []
    if os.geteuid() != 0 and any(part.name not in (parts.CHECK.name, parts.UNIT.name) for part in chosen):
        raise SystemExit("The system tests need root. Run this with sudo, or run `make check test-unit`.")
    return execution.run(chosen)


def _parse_seed(text: str) -> int | None:
    if text and not (text.isascii() and text.isdigit()):
        raise SystemExit(f"SEED: {text!r} is not a whole number; copy it from the table, or omit it for a fresh one")
    return int(text) if text else None


def _choose(only: str, known: Sequence[Part]) -> list[Part]:
    names = only.replace(",", " ").split() or [only]
    if unknown := [name for name in names if name not in {part.name for part in known}]:
        raise SystemExit(f"ONLY: there is no part {unknown[0]!r}; choose from {join_names(known)}")
    return [part for part in known if part.name in names]


def _announce(part: Part) -> None:
    print(f"{part.name}: running; progress is in {_LOGS.relative_to(ROOT)}/{part.name}.log", flush=True)


def _print_end(outcome: Outcome) -> None:
    print(report.describe_end(outcome), flush=True)


def _describe_unfinished(chosen: Sequence[Part], outcomes: Sequence[Outcome]) -> list[str]:
    unfinished = [part for part in chosen if part.name not in {outcome.part.name for outcome in outcomes}]
    return [f"selected parts that were not started or were interrupted: {join_names(unfinished)}"] if unfinished else []


def _conclude(chosen: Sequence[Part], outcomes: Sequence[Outcome], repeat: Callable[[Part], str]) -> bool:
    failures = [outcome for outcome in outcomes if not outcome.has_passed]
    for outcome in failures:
        print(report.describe_failure(outcome, repeat(outcome.part)))
    failed = f"; failed: {join_names(outcome.part for outcome in failures)}" if failures else ""
    unfinished = f"; {len(chosen) - len(outcomes)} did not finish" if len(outcomes) < len(chosen) else ""
    print(f"\n{len(outcomes) - len(failures)} of {len(chosen)} selected parts passed{failed}{unfinished}")
    return not failures and len(outcomes) == len(chosen)


def main() -> bool:
    parser = argparse.ArgumentParser(prog="python -m tests.runner", description=__doc__)
    commands = parser.add_subparsers(required=True)
    system, changed, everything = (commands.add_parser(name) for name in ("system", "changed", "all"))
    for command, function in ((system, run_system), (changed, run_changed), (everything, run_all)):
        command.set_defaults(function=function)
        command.add_argument("--dry-run", action="store_true", help="only print what would run")
    for command in (system, everything):
        command.add_argument("--only", default="", metavar="PART,...")
    system.add_argument("--quick", action="store_true", help="omit the slow tests, and simulate fewer seeds")
    changed.add_argument("--since", default="", metavar="COMMIT")
    everything.add_argument("--seed", type=_parse_seed, help="use this seed instead of a fresh one")
    arguments = vars(parser.parse_args())
    return arguments.pop("function")(**arguments)


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
