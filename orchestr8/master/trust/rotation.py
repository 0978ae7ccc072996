"""Decides the next step of a CA rotation from the hosts' confirmations. Pure.

pki/authorities.py defines the steps. Unreachable hosts block only the step after SIGN. Until then, a host can return
with only the old CA, and afterwards it can return with the credentials that it received at SIGN.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from orchestr8.api.cluster.node import Node
from orchestr8.errors import BadRequest, Conflict
from orchestr8.master.access.rotation_state import Confirmation, Participant, Rotation
from orchestr8.pki.authorities import Authorities, Step
from orchestr8.raft.membership.members import Members
from orchestr8.store.view import View

OVERLAP = dt.timedelta(hours=24)  # time for users to fetch new kubeconfigs
MASTER, NODE = "master", "node"


def hosts_of(view: View, members: Members, connected: Collection[str]) -> list[Participant]:
    """Return all masters and nodes. ``connected`` lists this master and the masters connected to it."""
    masters = [
        Participant(MASTER, name, name in connected, each.voter) for name, each in sorted(members.members.items())
    ]
    return masters + [Participant(NODE, node.metadata.name, node.is_ready) for node in view.list(Node)]


def is_running(rotation: Rotation | None) -> bool:
    """Return whether a rotation is in progress, so that masters still trust the old CA."""
    return rotation is not None and rotation.step < Step.DROP


def requested(last: Rotation | None, own: Authorities, now: dt.datetime) -> Rotation:
    """Return a new rotation that follows ``last``, which must not be running."""
    generation = max(own.generation, last.generation if last is not None else 0)
    old = last.new if last is not None and last.generation > own.generation else own.newest.fingerprint
    return Rotation(generation=generation + 1, old=old, started_at=now, drop_at=now + OVERLAP)


def restored(stored: Rotation | None, own: Authorities, now: dt.datetime) -> Rotation | None:
    """Return the stored rotation, or rebuild it from this master's CAs if a restore has reverted the record."""
    if own.version <= (stored.version if stored is not None else (0, Step.DROP)):
        return stored
    return Rotation(
        generation=own.generation,
        old=own.current.fingerprint,
        new=own.newest.fingerprint,
        step=own.step,
        started_at=now,
        drop_at=now + OVERLAP,
    )


def without(rotation: Rotation, names: Collection[str], hosts: Sequence[Participant]) -> Rotation:
    """Return a rotation that does not wait for these hosts. Raises BadRequest or Conflict."""
    for name in names:
        named = [each for each in hosts if each.name == name]
        if not named:
            raise BadRequest(f"--shut-out: there is no master or node {name!r}: see `orchestr8 certificate status`")
        if all(each.is_present and each.title not in rotation.problems for each in named):
            raise Conflict(f"--shut-out: {name} takes part in the rotation and need not be shut out")
    return replace(rotation, shut_out=tuple(sorted({*rotation.shut_out, *names})))


def needs_new_ca(rotation: Rotation, hosts: Sequence[Participant], holds_key: Mapping[str, bool]) -> bool:
    """Return whether the leader must create a CA, because none exists yet or its key was lost with its master.

    ``holds_key`` has an entry for each master that responded. After TRUST, a majority had the key and the CA may have
    signed certificates. It is then abandoned only if no remaining voter could have the key.
    """
    if any(holds_key.values()) or rotation.step > Step.SIGN:
        return False
    required = (each for each in hosts if each.is_voter and (each.is_present or rotation.step == Step.SIGN))
    return not rotation.new or all(each.name in holds_key for each in required)


def with_new_ca(rotation: Rotation, fingerprint: str) -> Rotation:
    generation = rotation.generation + bool(rotation.new)  # so that a master that returns with the lost key discards it
    return replace(rotation, generation=generation, new=fingerprint, step=Step.TRUST, confirmed={}, problems={})


def with_answers(rotation: Rotation, answers: Mapping[str, str], now: dt.datetime) -> Rotation:
    """Record each host's problem with the current step, by ``Participant.title``. An empty problem confirms it."""
    confirmed = dict(rotation.confirmed)
    for title in (title for title, problem in answers.items() if not problem):
        confirmed[title] = Confirmation(rotation.step, confirmed[title].since if title in confirmed else now)
    problems = {title: problem for title, problem in {**rotation.problems, **answers}.items() if problem}
    return replace(rotation, confirmed=confirmed, problems=problems)


def waiting_for(rotation: Rotation, hosts: Sequence[Participant]) -> list[Participant]:
    """Return the hosts that must confirm the current step before the next one can start."""
    behind = [each for each in hosts if not rotation.has_confirmed(each, rotation.step)]
    needs_all = rotation.step in (Step.SIGN, Step.DROP)
    needed = [each for each in behind if (each.is_present or needs_all) and each.name not in rotation.shut_out]
    voters_behind = [each for each in behind if each.is_voter]
    has_majority = 2 * len(voters_behind) < sum(each.is_voter for each in hosts)
    return needed or ([] if has_majority else voters_behind)


def advanced(rotation: Rotation, hosts: Sequence[Participant], now: dt.datetime) -> Rotation:
    """Return the rotation at its next step if that is due, and otherwise unchanged."""
    if not rotation.new or rotation.finished_at is not None or waiting_for(rotation, hosts):
        return rotation
    if rotation.step == Step.DROP:
        return replace(rotation, finished_at=now, problems={})
    if rotation.step == Step.SIGN and now < rotation.drop_at:
        return rotation
    return replace(rotation, step=Step(rotation.step + 1))


def rests(rotation: Rotation, hosts: Sequence[Participant], now: dt.datetime) -> bool:
    """Return whether no more progress is possible for now: the overlap is running, or the old CA is dropped."""
    if rotation.finished_at is not None:
        return True
    waiting = waiting_for(rotation, hosts)
    if any(each.is_present for each in waiting):
        return False
    return bool(waiting) if rotation.step == Step.DROP else rotation.step == Step.SIGN and now < rotation.drop_at


_STEP_DESCRIPTIONS = {
    Step.TRUST: "distributing the new CA to hosts",
    Step.SIGN: "issuing certificates and tokens from the new CA to hosts and pods",
    Step.SERVE: "switching servers to the new CA",
    Step.DROP: "the masters have dropped the old CA",
}


def describe(rotation: Rotation, hosts: Sequence[Participant]) -> str:
    """Return one line that says what the rotation is doing and which hosts it is waiting for."""
    if rotation.finished_at is not None:
        return f"the old CA was dropped on {rotation.finished_at:%Y-%m-%d %H:%M} UTC"
    waiting = ", ".join(_with_reason(each, rotation) for each in waiting_for(rotation, hosts))
    if not waiting and rotation.step == Step.SIGN:
        return f"both CAs are trusted, and the old one will be dropped on {rotation.drop_at:%Y-%m-%d %H:%M} UTC"
    return _STEP_DESCRIPTIONS[rotation.step] + (f"; waiting for {waiting}" if waiting else "")


def _with_reason(host: Participant, rotation: Rotation) -> str:
    reason = rotation.problems.get(host.title, "") if host.is_present else "away"
    return f"{host.title} ({reason})" if reason else host.title
