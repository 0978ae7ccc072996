"""The text that the runner prints about parts."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable, Sequence

from tests.runner.execution import Outcome, Verdict
from tests.runner.parts import Part
from tests.support.run_summary import FAILURE, OMITTED, REPEAT

_LANE = r"(?:\d\| )?"  # the prefix of the VM tests' output
_ERROR_LINE = re.compile(rf"{_LANE}(_+ .* _+$|E |>|make: \*\*\*)")
_ERROR_LINES_MAX = 40


def describe_end(outcome: Outcome) -> str:
    """Return the whole log of a failure, and the last line of a success."""
    heading = f"{outcome.part.name} {outcome.verdict.value} after {outcome.seconds / 60:.1f} min"
    if outcome.verdict == Verdict.FAILED:
        return f"== {heading}\n{outcome.log}"
    if outcome.verdict == Verdict.CUT_OFF:
        return f"== {heading}"
    last_line = outcome.log.strip().rpartition("\n")[2]
    return f"== {heading}" + (f": {last_line}" if " passed" in last_line else "")


def describe_failure(outcome: Outcome, command: str) -> str:
    """Repeat a failure's errors, because the end of a long log is all that some CI services keep."""
    lines = outcome.log.splitlines()
    errors = [line[:300] for line in lines if _ERROR_LINE.match(line) or FAILURE.match(line)][:_ERROR_LINES_MAX]
    commands = re.findall(rf"^{_LANE}{REPEAT}(.+)", outcome.log, re.MULTILINE)
    repeats = [*(f"Repeat the failed tests: {each}" for each in commands), f"Repeat the part: {command}"]
    return "\n".join(["", f"{outcome.part.name} FAILED", *errors, *repeats])


def count_omitted(outcomes: Iterable[Outcome]) -> int:
    return sum(int(count) for each in outcomes for count in re.findall(rf"^{OMITTED}(\d+)$", each.log, re.MULTILINE))


def describe_list(heading: str, items: Sequence[str]) -> str:
    wrapper = textwrap.TextWrapper(120, "  - ", "    ", break_long_words=False, break_on_hyphens=False)
    return "\n".join(["", f"{heading}:", *map(wrapper.fill, items)])


def join_names(parts: Iterable[Part]) -> str:
    return ", ".join(part.name for part in parts)
