"""Tests that the conformance lists, the tests' markers and the generated pages agree."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.conformance.listing import behaviours, proofs
from tests.conformance.page import NOT_RUN, SUITES, outcomes_on, text, worst

KUBERNETES = SUITES[0]
LISTED = [each for suite in SUITES for each in behaviours(suite.listed_in)]
NAMES = Counter(behaviour.name for behaviour in LISTED)
PROOFS = proofs()  # read from all tests once


def test_tests_name_behaviours_that_are_on_the_list() -> None:
    assert [name for name, count in NAMES.items() if count > 1] == []
    assert sorted(PROOFS.keys() - NAMES.keys()) == []


def test_each_behaviour_has_a_test_or_a_reason() -> None:
    unproved = {behaviour.name: behaviour.unproved for behaviour in LISTED}
    assert {why.partition(": ")[0] for why in unproved.values()} <= {"", "not served", "does not apply", "fail"}
    assert [name for name, why in unproved.items() if bool(why) == (name in PROOFS)] == []


@pytest.mark.parametrize("suite", SUITES, ids=lambda suite: suite.page.name)
def test_page_is_up_to_date(suite) -> None:
    """A test that was added or renamed since the last conformance run must be shown as "not run"."""
    page = suite.page.read_text()
    assert page == text(suite, outcomes_on(page)), "run `make conformance`, with ONLY=PATH for the tests that changed"


def test_a_test_that_was_moved_keeps_its_outcome() -> None:
    page = KUBERNETES.page.read_text()
    elsewhere = {(name, f"tests/old/{test}"): outcome for (name, test), outcome in outcomes_on(page).items()}
    assert text(KUBERNETES, elsewhere) == text(KUBERNETES, outcomes_on(page))


def test_partial_run_keeps_the_other_outcomes() -> None:
    several = next((name, tests) for name, tests in PROOFS.items() if len(tests) > 1 and " " in name)
    known = {(several[0], test): end for test, end in zip(several[1], ("pass", NOT_RUN), strict=False)}
    assert known.items() <= outcomes_on(text(KUBERNETES, known)).items()


@pytest.mark.parametrize("outcome", ["pass", NOT_RUN, "fail: too slow; see (the log)"])
@pytest.mark.parametrize("suite", SUITES, ids=lambda suite: suite.page.name)
def test_every_outcome_can_be_read_back_from_the_page(suite, outcome) -> None:
    known = {(each.name, test): outcome for each in behaviours(suite.listed_in) for test in PROOFS.get(each.name, [])}
    assert outcomes_on(text(suite, known)) == known


def test_a_behaviour_passes_when_all_its_tests_do() -> None:
    assert worst(["pass", "pass"]) == "pass"
    assert worst(["pass", NOT_RUN]) == worst([]) == NOT_RUN
    assert worst(["pass", NOT_RUN, "fail: slow", "fail: wrong"]) == "fail: slow"
