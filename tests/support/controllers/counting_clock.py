"""A clock for tests of CPU budgets."""

from __future__ import annotations

from orchestr8.util.clock import Clock
from tests.support.controllers.cluster import EPOCH


class CountingClock(Clock):
    """A virtual clock whose CPU time is the work that the test reports."""

    def __init__(self):
        super().__init__(EPOCH.timestamp())
        self.worked_seconds = 0.0

    def processor_seconds(self):
        return self.worked_seconds
