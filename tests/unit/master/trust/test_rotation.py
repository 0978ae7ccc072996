"""Tests of CA rotation decisions on random histories of hosts that join, leave and respond."""

from __future__ import annotations

import datetime as dt
import random

import pytest
from msgspec.structs import replace

from orchestr8.master.access.rotation_state import Participant
from orchestr8.master.status.problems.certificates import certificate_problems
from orchestr8.master.trust import rotation
from orchestr8.master.trust.rotation import MASTER, NODE
from orchestr8.pki import ca
from orchestr8.pki.authorities import Authorities, Step
from orchestr8.store.state import State

NOW = dt.datetime(2030, 1, 1, tzinfo=dt.UTC)
OWN = Authorities(ca.create(NOW))
MASTERS = [Participant(MASTER, name, is_voter=True) for name in ("m1", "m2", "m3")]
HOSTS = [*MASTERS, Participant(MASTER, "learner"), Participant(NODE, "m1"), Participant(NODE, "w1")]
BEGUN = rotation.with_new_ca(rotation.requested(None, OWN, NOW), "new")


def test_no_step_starts_early_and_every_rotation_finishes() -> None:
    for seed in range(200):
        rng, now = random.Random(seed), NOW
        shut_out = tuple(each.name for each in HOSTS if rng.random() < 0.2)
        state = replace(BEGUN, shut_out=shut_out)
        for turn in range(60):
            now += dt.timedelta(hours=1)
            is_calm = turn >= 50
            hosts = [each._replace(is_present=is_calm or rng.random() < 0.6) for each in HOSTS]
            answers = {
                each.title: "" if is_calm else rng.choice(["", "", "disk full"]) for each in hosts if each.is_present
            }
            answered = rotation.with_answers(state, answers, now)
            state = rotation.advanced(answered, hosts, now)
            if state.step != answered.step:
                done = [each for each in hosts if answered.has_confirmed(each, answered.step)]
                assert state.step == answered.step + 1 and sum(each.is_voter for each in done) >= 2, seed
                assert all(each in done or each.name in shut_out or not each.is_present for each in hosts), seed
            if state.step >= Step.SERVE:
                assert now >= NOW + rotation.OVERLAP, seed
                assert all(state.has_confirmed(each, Step.SIGN) or each.name in shut_out for each in hosts), seed
        assert state.finished_at is not None, seed


@pytest.mark.parametrize(
    ("step", "holds_key", "is_needed"),
    [
        (Step.TRUST, {"m1": False, "m2": False}, True),  # m3 created the key and is offline
        (Step.TRUST, {"m1": False}, False),  # m2 is online and has not responded yet
        (Step.TRUST, {"m1": False, "m2": True}, False),
        (Step.SIGN, {"m1": False, "m2": False}, False),  # the key has been used to sign, and m3 may still have it
        (Step.SIGN, {"m1": False, "m2": False, "m3": False}, True),
    ],
)
def test_a_lost_key_is_replaced(step: Step, holds_key: dict[str, bool], is_needed: bool) -> None:
    hosts = [*MASTERS[:2], MASTERS[2]._replace(is_present=False)]
    assert rotation.needs_new_ca(replace(BEGUN, step=step), hosts, holds_key) == is_needed


def test_status_warns_a_year_before_the_ca_expires() -> None:
    def remedies(days: int) -> list[str]:
        return [each.remedy for each in certificate_problems(State().view(), HOSTS, OWN, NOW + dt.timedelta(days))]

    assert (remedies(3_280), remedies(3_290)) == ([], ["orchestr8 certificate rotate-ca"])
