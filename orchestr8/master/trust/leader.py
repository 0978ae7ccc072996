"""Drive a rotation of the CA while this master leads: ask the hosts, and write what rotation.py decides.

Everything is in the record, so the next leader goes on where this one ends.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any

import msgspec
import trio

from orchestr8.errors import Forbidden, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master import watching
from orchestr8.master.apiserver.deps import Sessions
from orchestr8.master.trust import record, rotation
from orchestr8.master.trust.keeper import PROGRESS, MasterProgress, TrustKeeper
from orchestr8.master.trust.record import Record
from orchestr8.master.trust.rotation import MASTER, NODE, Participant, Rotation
from orchestr8.pki import bearer_tokens, ca
from orchestr8.pki.authorities import Step

OLDER = "it runs a version that cannot rotate the CA: upgrade it"
_ROUND_SECONDS = 1.0
_NODE_SECONDS = 15.0  # a node first renews the tokens of all its pods


async def run_rotations(keeper: TrustKeeper, sessions: Sessions) -> None:
    """Drive each rotation to its end, until cancelled."""
    while True:
        since, running = keeper.store.revision, record.read(keeper.store.view()).rotation
        is_idle = running is None or running.finished_at is not None
        if running is not None and not is_idle:
            try:
                await _round(keeper, sessions, running)
            except (Orchestr8Error, OSError) as error:
                get_logger().warning("the rotation of the CA is held up", why=str(error))
        with trio.move_on_after(math.inf if is_idle else _ROUND_SECONDS):
            await watching.wait_changed(keeper.store, record.KEY, since)


async def ask_nodes(
    sessions: Sessions, nodes: Iterable[str], method: str, params: dict[str, Any], seconds: float
) -> dict[str, Any]:
    """Return by name the one message with which each node answers in time, or None if its version has no ``method``."""
    answers: dict[str, Any] = {}

    async def ask(node: str) -> None:
        with suppress(Orchestr8Error, trio.EndOfChannel, trio.BrokenResourceError):
            try:
                async with sessions.open_stream(node, method, params) as stream:
                    answers[node] = await stream.receive()
            except Forbidden:
                answers[node] = None

    with trio.move_on_after(seconds):
        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(ask, node)
    return answers


async def _round(keeper: TrustKeeper, sessions: Sessions, running: Rotation) -> None:
    hosts = keeper.hosts()
    # A node that is not ready may be connected all the same.
    asked = (each for each in hosts if each.is_present or each.role == NODE)
    behind = [each for each in asked if not running.has_confirmed(each, running.step)]
    masters = await keeper.ask_all(PROGRESS) if any(each.role == MASTER for each in behind) else {}
    holds_key = {name: each.newest == running.new for name, each in masters.items()}
    if masters and rotation.needs_new_ca(running, hosts, holds_key):
        await _make_ca(keeper, running)
        return
    own = keeper.trust.authorities
    if own.version != running.version:
        return  # the keeper follows in a moment
    answers = _of_masters(masters, running)
    # Masters first: a node gets its certificates and tokens from any of them.
    if all(answers.get(each.title) == "" or each.name in running.shut_out for each in behind if each.role == MASTER):
        wanted = {
            "ca_pem": own.bundle_pem,
            "signer": own.signer.name,
            "key_id": bearer_tokens.key_id(own.signer.key.public_key()),
        }
        nodes = [each.name for each in behind if each.role == NODE]
        for node, answer in (await ask_nodes(sessions, nodes, "pki.trust", wanted, _NODE_SECONDS)).items():
            answers[Participant(NODE, node).title] = OLDER if answer is None else str(answer)[:200]

    def decided(stored: Record) -> Record:
        if stored.rotation is None or (stored.rotation.version, stored.rotation.new) != (running.version, running.new):
            return stored
        now = keeper.clock.now()
        after = rotation.advanced(rotation.with_answers(stored.rotation, answers, now), keeper.hosts(), now)
        return msgspec.structs.replace(stored, rotation=after)

    stored = record.read(keeper.store.view())
    if decided(stored) != stored:
        await keeper.update(decided)


def _of_masters(masters: Mapping[str, MasterProgress], running: Rotation) -> dict[str, str]:
    done = {name for name, each in masters.items() if (each.generation, each.step) >= running.version}
    return {
        Participant(MASTER, name).title: "" if name in done else each.problem
        for name, each in masters.items()
        if name in done or each.problem
    }


async def _make_ca(keeper: TrustKeeper, running: Rotation) -> None:
    """Make the new CA. It is in the record before it is on any disk, so that no two masters can make one each."""
    own = keeper.trust.authorities
    if own.newest.fingerprint != running.old != own.current.fingerprint:
        return  # the keeper still fetches the CA of the rotation before
    before = own.at_step(Step.DROP) if own.newest.fingerprint == running.old else own
    incoming = ca.create(keeper.clock.now(), is_successor=True)

    def with_it(stored: Record) -> Record:
        if stored.rotation is None or (stored.rotation.version, stored.rotation.new) != (running.version, running.new):
            return stored
        return msgspec.structs.replace(stored, rotation=rotation.with_new_ca(stored.rotation, incoming.fingerprint))

    written = (await keeper.update(with_it)).rotation
    if written is not None and written.new == incoming.fingerprint:
        await keeper.adopt(before.begun(incoming, written.generation))
