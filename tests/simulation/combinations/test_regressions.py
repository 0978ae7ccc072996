"""Scenarios that the search has found and shrunk."""

from __future__ import annotations

import pytest

from tests.simulation.combinations.run import check
from tests.simulation.combinations.scenario import Scenario

SCENARIOS = [
    "seed=467 copy=2; 0s move shop; 1s deploy shop good",  # a deploy during a move holds no requests
    "seed=1169 copy=2; 0s move shop; 2s deploy shop crash",  # a deploy during a move is not undone
    "seed=2887 copy=2; 0s cordon w2 90; 19w deploy shop breaks",  # a deploy on a cordoned node stops the site
    "seed=1325 copy=2; 0s cordon w1 20; 15s move db",  # a move to a cordoned node stops the site
    "seed=6 copy=25; 0s move db",  # the hold for a database's move ends after 10 s
    "seed=10 copy=2; 0s move db; 2w deploy shop good",  # a migration runs while the database is stopped
    "seed=569 copy=2; 0s upgrade-database; 16w reapply-database",  # an upgrade deletes the claim that is in use
    "seed=41 copy=2; 0s upgrade-database; 8w reapply-database",  # an edit during an upgrade prolongs the hold
    "seed=34 copy=2; 0s restore db; 4w cordon w1 20",  # a restore stops a pod on a cordoned node
    "seed=25 copy=2; 0s cordon w1 20; 1s edit db",  # an edit stops a pod on a cordoned node
    "seed=800419 setup=669911 copy=2 shop=job; 0s cordon w2 90; 15s edit shop app",  # the same for a project
    "seed=25 copy=2; 0s edit db; 1s cordon w1 20",  # a cordon keeps an edited pod from returning
    "seed=44 copy=2; 0s deploy shop 500; 0s edit shop",  # a deploy during a restart holds no requests
    "seed=36 copy=2; 0s deploy wiki breaks+500",  # an undone release does not say that the site is down
    "seed=1 copy=2; 0s scale wiki 0 5; 1s deploy wiki crash",  # a site that starts during a release is not restored
    "seed=1 copy=15; 0s back-up shop; 4s back-up shop",  # a backup reports the result of one that began earlier
    "seed=25 copy=25; 0s move db; 5s taint w2 90; 0s taint w1 90",  # a taint keeps a moved pod from starting
    "seed=1 copy=2; 0s deploy wiki adds; 9w delete-pod db",  # a migration loses its database to a deletion
    "seed=1 copy=2; 0s scale wiki 0 20; 1s deploy wiki 500",  # a bad version without pods is the owner's to repair
    "seed=1 copy=2; 0s reboot w2; 8s reboot w2",  # a repeated command follows the reboot that is under way
    "seed=300016 copy=25; 0s move db; 17w deploy shop breaks; 13w delete-pod db",  # a migration meets a restart
    "seed=904 copy=2 shop=command; 0s scale shop 0 20 app; 8s deploy shop crash",  # an undo stops a started service
    "seed=1 copy=2; 0s scale db 0 5; 1s clone keep",  # a clone does not say that its database is stopped
    "seed=1 copy=2; 0s edit db; 0s cordon w1 5",  # an edit and a cordon pass their checks together
    "seed=340235 setup=201712 copy=15 shop=command; 0s edit db; 18w cordon w1 20",  # a cordon ends a hold early
    "seed=1 copy=2; 0s rehearse wiki 500; 0s scale db 3 20; 1s open-window w1",  # a copy waits for surplus pods
    "seed=1 copy=2; 0s taint w2 90; 1s edit db; 2s move db",  # a move takes a starting pod to a tainted node
    # a correction waits until the release that it corrects has timed out
    "seed=1 copy=2; 0s correct shop edit; 0s correct wiki rollback",
    "seed=2 copy=2 shop=command; 0s push good; 40s correct-by-push; 0s correct wiki deploy",
    "seed=1 copy=2; 0s deploy wiki 500; 2s malfunction wiki hangs",  # an undo calls a hanging site running
    # a developer's role is enough for each kind of work
    "seed=1 copy=2; 0s develop rewind adds; 60s develop rehearse good; 60s develop edit good",
    # an edit keeps the zero replicas of a migration
    "seed=1 copy=2; 0s deploy shop adds; 4s deploy shop adds; 2s apply-app shop adds",
    "seed=1 copy=6; 0s back-up db; 15s lose-host w1",  # a lost host is restored, and returns
]


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_sites_stay_up(scenario):
    check(Scenario.parse(scenario))
