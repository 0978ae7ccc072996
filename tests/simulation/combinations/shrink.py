"""Shorten a failing scenario while it keeps its kind of finding."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace

from tests.simulation.combinations.actions import ACTIONS
from tests.simulation.combinations.scenario import Scenario, Step


def shrink(scenario: Scenario, fails: Callable[[Scenario], bool]) -> Scenario:
    """Return a scenario that still fails, and from which no single step can be removed."""
    tried = {scenario}
    while True:
        for candidate in _simpler_scenarios(scenario):
            if candidate not in tried:
                tried.add(candidate)
                if fails(candidate):
                    scenario = candidate
                    break
        else:
            return scenario


def _simpler_scenarios(scenario: Scenario) -> Iterator[Scenario]:
    steps = scenario.steps
    for size in sorted({len(steps) // 2 or 1, 1}, reverse=True) if len(steps) > 1 else ():
        for start in range(len(steps) - size, -1, -size):
            yield replace(scenario, steps=_without(steps, start, start + size))
    for index in range(1, len(steps) - 1):  # the next step keeps its own wait this time
        yield replace(scenario, steps=(*steps[:index], *steps[index + 1 :]))
    for project in scenario.projects:
        yield replace(scenario, projects=tuple(each for each in scenario.projects if each != project))
    if scenario.copy_seconds > 2:
        yield replace(scenario, copy_seconds=2)
    for index, step in enumerate(steps):
        for simpler in _simpler_steps(step):
            yield replace(scenario, steps=(*steps[:index], simpler, *steps[index + 1 :]))


def _without(steps: tuple[Step, ...], start: int, end: int) -> tuple[Step, ...]:
    """Remove steps. The next one takes over their waits, so that it starts at about the same moment."""
    if end == len(steps):
        return steps[:start]
    following = steps[end]
    wait = sum(each.wait for each in steps[start : end + 1] if each.unit == following.unit)
    return (
        *steps[:start],
        replace(following, wait=wait) if start else replace(following, wait=0, unit="s"),
        *steps[end + 1 :],
    )


def _simpler_steps(step: Step) -> Iterator[Step]:
    for index, choices in enumerate(ACTIONS[step.action].choices):
        yield replace(step, arguments=(*step.arguments[:index], choices[0], *step.arguments[index + 1 :]))
