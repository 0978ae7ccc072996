"""The applications of tests/fleet, as neighbours of the shop. Each week they get writes, and one of them a release."""

from __future__ import annotations

from contextlib import ExitStack

from tests.cluster.cluster import Cluster
from tests.fleet import reports
from tests.fleet.fleet import start_fleet

_WRITES_PER_WEEK = 3
_RELEASES = (*("forge", "blog") * 4, "bakery", *("forge", "blog") * 4, "florist")  # a build takes minutes


class Neighbours:
    """Each method raises if an application differs from its client's record."""

    def __init__(self, cluster: Cluster, cleanup: ExitStack) -> None:
        self._fleet = start_fleet(cluster, None, cleanup)
        self.releases = self.writes = 0

    def install(self) -> None:
        for application in self._fleet.applications:
            application.checks_dates = False
        self._fleet.for_each(lambda application: application.install())

    def work(self) -> None:
        reports.wait_for_health(self._fleet)
        for _ in range(_WRITES_PER_WEEK):
            self._fleet.write()
            self.writes += sum(len(each.kinds) for each in self._fleet.applications)
        application = self._fleet[_RELEASES[self.releases % len(_RELEASES)]]
        application.edition += 1
        application.release()
        self.releases += 1
        violations = self._fleet.compare()
        assert not violations, "\n".join(violations)
