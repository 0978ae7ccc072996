"""Compare the working tree with the record, and add the results of a run to it."""

from __future__ import annotations

import os
from datetime import UTC, datetime

from tests import ROOT
from tests.runner import parts, record, repository
from tests.runner.execution import Outcome, Verdict
from tests.runner.inputs import Fingerprint, Inputs
from tests.runner.parts import Part

_DEFINITIONS = {part.name: part for part in parts.ALL}
_OVERRIDES = ("O8_", "PYTEST_ADDOPTS")  # variables that can select tests, or reduce their work


class Status:
    """The record and the working tree at one moment."""

    def __init__(self) -> None:
        self.record = record.load(ROOT)
        self._inputs = Inputs(repository.read_tree())

    def fingerprint(self, part: Part) -> Fingerprint:
        return self._inputs.fingerprint(_DEFINITIONS[part.name])

    def why_not_green(self, part: Part) -> str:
        return self.record.why_not_green(part, self.fingerprint(part).digests)


class Recorder:
    """A partial run, which has only some of a part's tests, can only contradict a success on the same inputs."""

    def __init__(self, *, is_partial: bool = False) -> None:
        self._is_partial = is_partial
        self._tested: dict[str, Fingerprint] = {}

    def start(self, part: Part) -> None:
        self._tested[part.name] = Status().fingerprint(part)

    def end(self, outcome: Outcome) -> str:
        """Record the outcome. Return the reason if a success unexpectedly cannot be recorded."""
        part, tested = outcome.part, self._tested[outcome.part.name]
        has_passed = outcome.verdict == Verdict.PASSED
        if outcome.verdict == Verdict.CUT_OFF:
            return ""
        if self._is_partial and (has_passed or record.load(ROOT).why_not_green(part.quick(), tested.digests)):
            return ""
        if has_passed and (overrides := sorted(name for name in os.environ if name.startswith(_OVERRIDES))):
            return f"{overrides[0]} is set, and may have left tests out; unset it"
        if has_passed and (current := Status().fingerprint(part)) != tested:
            file, _ = min(current.modified.items() ^ tested.modified.items(), default=("a file", 0))
            return f"{file} changed while the part ran; use a separate clone to keep working"
        now, seconds = datetime.now(UTC), round(outcome.seconds)
        result = record.Result(part.name, part.scope, has_passed, now, seconds, part.seed, tested.digests)
        record.add(ROOT, result, parts.ALL)
        return ""
