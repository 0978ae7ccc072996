"""Run some or all parts of the tests, and say what was not run. See docs/development/testing.md."""

from __future__ import annotations

import argparse
import contextlib
import os
import secrets
import sys
import time
from collections.abc import Callable, Sequence

from tests import ROOT
from tests.runner import budget, parts, record, report, repository, selection
from tests.runner.execution import Chooser, Deadline, Execution, Outcome, Verdict, in_order
from tests.runner.parts import Part, Scope
from tests.runner.recorder import Recorder, Status
from tests.runner.references import is_test
from tests.runner.report import join_names

_LOGS = ROOT / ".tmp/results"
_SEEDS_MAX = 1_000_000_000
_OTHER_VERSIONS = f"other versions of Podman, and minimal hosts: {join_names((*parts.PODMAN, *parts.DEBIAN))}"
_FRESH_SEEDS = "fresh seeds; `make test-all` runs these and everything above"


def run_system(only: str, quick: bool, dry_run: bool) -> bool:
    selected = _choose(only, parts.SYSTEM) if only else parts.SYSTEM
    chosen = [part.quick() if quick else part for part in selected]
    outcomes = _execute(_create_execution(Recorder()), chosen, dry_run)
    not_run = _describe_unfinished(chosen, outcomes)
    if omitted := report.count_omitted(outcomes):
        not_run.append(f"{omitted} tests that are marked as slow")
    if others := [part for part in parts.SYSTEM if part not in selected]:
        not_run.append(f"other parts: {join_names(others)}")
    print(report.describe_list("Not run", [*not_run, _OTHER_VERSIONS, "the VM tests", _FRESH_SEEDS]))
    return dry_run or _conclude(chosen, outcomes, lambda it: f"make test-system ONLY={it.name}" + " QUICK=1" * quick)


def run_changed(since: str, dry_run: bool) -> bool:
    base, contents = repository.find_base(since), repository.read_tree().contents
    changed = [file for file in repository.list_changes(base) if file != record.FILE]
    if not changed:
        print(f"Nothing has changed since {base}, so no test was run. Pass SINCE=COMMIT to test earlier changes.")
        return True
    selected = selection.select(changed, contents)
    system = selected.narrow((parts.DEMO, *parts.SYSTEM))
    print(f"Files changed since {base}: {len(changed)}. Areas: {', '.join(selected.areas) or 'only tests'}.")
    print("Selected the checks, all unit tests, and " + ("these system tests:" if system else "no system tests."))
    for part in system:
        print(f"  {part.name}: " + (" ".join(part.tests) if dry_run else f"{len(part.tests)} files"))
    chosen = [part.with_environment(PYTEST_ADDOPTS="--exitfirst") for part in (parts.CHECK, parts.UNIT, *system)]
    outcomes = _execute(_create_execution(Recorder(is_partial=True), stop_after=chosen), chosen, dry_run)
    not_run = _describe_unfinished(chosen, outcomes)
    others = {file for file in filter(is_test, contents) if any(each.contains(file) for each in parts.SYSTEM)}
    if others := others - set(selected.files):
        not_run.append(f"{len(others)} files of system tests in other areas")
    needed = f"this change needs `make test-vm ONLY={','.join(selected.vms)}`"
    vms = f"the VM tests; {needed if selected.vms else 'this change needs none'}"
    print(report.describe_list("Not run", [*not_run, _OTHER_VERSIONS, vms, _FRESH_SEEDS]))
    return dry_run or _conclude(chosen, outcomes, lambda _: f"make test-changed SINCE={base}")


def run_all(only: str, seed: int | None, dry_run: bool) -> bool:
    """Run the parts that are not green, or the named ones in any case. Succeed only if they are green afterwards."""
    before, fresh = Status(), 1 + secrets.randbelow(_SEEDS_MAX)
    full = [part.with_seed(before.record.next_seed(part, fresh)) for part in parts.ALL]
    due = before.record.stalest_first(_choose(only, full) if only else filter(before.why_not_green, full))
    chosen = due if seed is None else [part.with_seed(seed) for part in due]
    print(f"Parts to run, the stalest first: {join_names(chosen) or 'none'}", flush=True)
    outcomes = _execute(_create_execution(Recorder()), chosen, dry_run)
    has_passed = dry_run or _conclude(chosen, outcomes, _repeat_command)
    after = Status()
    left = [f"{part.name}: {reason}" for part in full if (reason := after.why_not_green(part))]
    print(report.describe_list("Not green, so `make test-all` continues with them", left) if left else "", end="")
    print(f"\n{len(full) - len(left)} of {len(full)} parts are green. The fuzzers and the benchmarks are not parts.")
    if after.record.results != before.record.results:
        print(f"Commit {record.FILE} to keep these results.")
    return dry_run or (has_passed and not any(map(after.why_not_green, chosen if only else full)))


def run_ci(spent: int, dry_run: bool) -> bool:
    """Run what follows `make test` in CI. A changed part for which there was no time is reported, but is no failure."""
    cutoff = time.monotonic() - spent + budget.CUTOFF_SECONDS
    status = Status()
    plan = budget.plan(status.record, lambda part: not status.why_not_green(part))
    print(f"Always: {join_names(plan.required)}")
    print(report.describe_list("Then", [f"{it.name}: {status.why_not_green(it)}" for it in plan.changed] or ["none"]))
    print("Any remaining time goes to the stalest parts.", flush=True)
    deadline = Deadline(cutoff, plan.required, budget.CLEANUP_SECONDS)
    checks = [part for part in plan.required if part.name == parts.CHECK.name]
    execution = _create_execution(Recorder(), stop_after=checks, deadline=deadline)
    outcomes = _execute(execution, plan.required, dry_run, plan.choose_next)
    if dry_run:
        return True
    due = [*plan.required, *plan.changed]
    extra = [each.part for each in outcomes if each.part not in due and each.verdict != Verdict.CUT_OFF]
    _conclude([*due, *extra], outcomes, _repeat_command)
    cause = "the run was stopped" if execution.was_stopped else f"CI's {budget.MINUTES} minutes were not enough"
    print(report.describe_list("Left out", _describe_left_out(plan, outcomes, cause)))
    if untested := _list_unfinished(due, outcomes):
        print(f"\nWARNING: {cause} for these parts, which are NOT TESTED with this change: {join_names(untested)}")
        if system := [part.name for part in untested if part not in checks]:
            print(f"Run `make test-system QUICK=1 ONLY={','.join(system)}`, and commit {record.FILE}.")
    return not execution.was_stopped and all(outcome.verdict != Verdict.FAILED for outcome in outcomes)


def _describe_left_out(plan: budget.Plan, outcomes: Sequence[Outcome], cause: str) -> list[str]:
    started = {outcome.part.name for outcome in outcomes}
    due = _list_unfinished([*plan.required, *plan.changed], outcomes)
    items = [
        f"{part.name} {'was cut off' if part.name in started else 'did not start'}, because {cause}" for part in due
    ]
    rest = [part for part in _list_unfinished(parts.SYSTEM, outcomes) if part.name not in {it.name for it in due}]
    if rest:
        items.append(f"green parts, whose areas have not changed, because {cause}: {join_names(rest)}")
    if quick := [each.part for each in outcomes if each.part.scope == Scope.QUICK]:
        items.append(f"the slow tests of the parts that ran quickly, because they take hours: {join_names(quick)}")
    if podman := _list_unfinished(parts.PODMAN, outcomes):
        items.append(f"other versions of Podman, because {cause}: {join_names(podman)}")
    long = join_names((parts.YEAR, *parts.DEBIAN, *parts.VMS))
    items.append(f"the benchmark, minimal hosts and VMs, which only `make test-all` runs: {long}")
    return [*items, "fresh seeds, so that the same code gets the same result; `make test-all` draws them"]


def _create_execution(
    recorder: Recorder, stop_after: Sequence[Part] = (), deadline: Deadline | None = None
) -> Execution:
    def start(part: Part) -> None:
        recorder.start(part)
        log = _LOGS.relative_to(ROOT) / f"{part.name}.log"
        print(f"{part.name}: running ({part.scope.name.lower()}); progress is in {log}", flush=True)

    def end(outcome: Outcome) -> None:
        obstacle = recorder.end(outcome)
        with contextlib.suppress(OSError):  # after SIGHUP, the terminal is gone
            print(report.describe_end(outcome) + (f"\n   not recorded: {obstacle}" if obstacle else ""), flush=True)

    return Execution(_LOGS, start, end, stop_after=stop_after, deadline=deadline)


def _execute(
    execution: Execution, chosen: Sequence[Part], dry_run: bool, choose_next: Chooser | None = None
) -> list[Outcome]:
    if dry_run:
        print("This is a dry run, so nothing is started.")
        return []
    if os.geteuid() != 0 and any(part.name not in (parts.CHECK.name, parts.UNIT.name) for part in chosen):
        raise SystemExit("The system tests need root. Run this with sudo, or run `make check test-unit`.")
    return execution.run(choose_next or in_order(chosen))


def _parse_seed(text: str) -> int | None:
    if text and not (text.isascii() and text.isdigit()):
        raise SystemExit(f"SEED: {text!r} is not a whole number; copy it from the record, or omit it for a fresh one")
    return int(text) if text else None


def _choose(only: str, known: Sequence[Part]) -> list[Part]:
    names = only.replace(",", " ").split() or [only]
    if unknown := [name for name in names if name not in {part.name for part in known}]:
        raise SystemExit(f"ONLY: there is no part {unknown[0]!r}; choose from {join_names(known)}")
    return [part for part in known if part.name in names]


def _list_unfinished(chosen: Sequence[Part], outcomes: Sequence[Outcome]) -> list[Part]:
    finished = {outcome.part.name for outcome in outcomes if outcome.verdict != Verdict.CUT_OFF}
    return [part for part in chosen if part.name not in finished]


def _describe_unfinished(chosen: Sequence[Part], outcomes: Sequence[Outcome]) -> list[str]:
    unfinished = _list_unfinished(chosen, outcomes)
    return [f"selected parts that were not started or were interrupted: {join_names(unfinished)}"] if unfinished else []


def _conclude(chosen: Sequence[Part], outcomes: Sequence[Outcome], repeat: Callable[[Part], str]) -> bool:
    """Print the failures and the totals, and return whether every chosen part has passed."""
    failures = [outcome for outcome in outcomes if outcome.verdict == Verdict.FAILED]
    for outcome in failures:
        print(report.describe_failure(outcome, repeat(outcome.part)))
    passed = sum(outcome.verdict == Verdict.PASSED for outcome in outcomes)
    failed = f"; failed: {join_names(outcome.part for outcome in failures)}" if failures else ""
    unfinished = f"; did not finish: {join_names(left)}" if (left := _list_unfinished(chosen, outcomes)) else ""
    print(f"\n{passed} of {len(chosen)} selected parts passed{failed}{unfinished}")
    return passed == len(chosen)


def _repeat_command(part: Part) -> str:
    if part.scope == Scope.QUICK:
        return f"make test-system ONLY={part.name} QUICK=1"
    return f"make test-all ONLY={part.name} SEED={part.seed}"


def main() -> bool:
    parser = argparse.ArgumentParser(prog="python -m tests.runner", description=__doc__)
    commands = parser.add_subparsers(required=True)
    system, changed, everything, ci = (commands.add_parser(name) for name in ("system", "changed", "all", "ci"))
    for command, function in ((system, run_system), (changed, run_changed), (everything, run_all), (ci, run_ci)):
        command.set_defaults(function=function)
        command.add_argument("--dry-run", action="store_true", help="only print what would run")
    for command in (system, everything):
        command.add_argument("--only", default="", metavar="PART,...")
    system.add_argument("--quick", action="store_true", help="omit the slow tests, and simulate fewer seeds")
    changed.add_argument("--since", default="", metavar="COMMIT")
    everything.add_argument("--seed", type=_parse_seed, help="use this seed instead of a fresh one")
    ci.add_argument("--spent", type=int, default=0, metavar="SECONDS", help="the time that CI has already used")
    arguments = vars(parser.parse_args())
    return arguments.pop("function")(**arguments)


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
