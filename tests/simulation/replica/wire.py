"""Simulated message transport between masters, with one link per direction, delays and faults.

A link preserves order and, like TCP, buffers messages while it is cut. A reset drops all its messages and notifies the
sender. Unlike the real transport, a link may also lose, duplicate or reorder messages, or deliver them after a reset.
"""

from __future__ import annotations

import itertools
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from orchestr8.errors import Forbidden
from orchestr8.raft.core.messages import Message
from orchestr8.raft.core.replica import Replica
from orchestr8.raft.membership.handshake import Hello, check_membership
from orchestr8.raft.membership.members import Members, members_to_contact

if TYPE_CHECKING:
    from tests.simulation.replica.world import World

Way = tuple[str, str]  # sender, receiver
_GOODBYE_SECONDS = 1.0


@dataclass(slots=True)
class Link:
    up: bool = False
    cut: bool = False
    session: int = 0
    arrival: float = 0.0
    slow_until: float = 0.0
    slow_seconds: float = 0.0
    held: list[Message] = field(default_factory=list)


class Wire:
    def __init__(self, world: World) -> None:
        self.world = world
        self.links = {way: Link() for way in itertools.permutations(world.nodes, 2)}
        self._known = dict.fromkeys(world.nodes, Members())

    # -- connections -------------------------------------------------------------------------------------------
    def connect_all(self, name: str) -> None:
        """Connect the newly started master ``name`` to all others, in both directions."""
        for way in self.links:
            if name in way:
                self.world.at(self.world.pick((0.01, 0.1)), lambda way=way: self.connect(way))  # type: ignore[misc]

    def connect(self, way: Way) -> None:
        link = self.links[way]
        sender, receiver = self.world.nodes[way[0]], self.world.nodes[way[1]]
        if link.up or sender.replica is None or receiver.replica is None:
            return
        if way[1] not in members_to_contact(sender.replica.members, sender.replica.committed_members).members:
            return  # it connects once it learns of this member
        if link.cut or self.links[way[::-1]].cut or not _is_welcome(sender.replica, receiver.replica):
            self.world.at(0.3, lambda: self.connect(way))
            return
        link.up = True
        link.session += 1
        sender.replica.connect(way[1], sender.time())
        sender.step()

    def disconnect(self, way: Way) -> None:
        link = self.links[way]
        if not link.up:
            return
        link.up = False
        link.held.clear()
        sender = self.world.nodes[way[0]]
        if sender.replica is not None:
            sender.replica.disconnect(way[1], sender.time())
            sender.step()
            self.world.at(self.world.pick((0.05, 0.4)), lambda: self.connect(way))

    def members_changed(self, name: str, now: Members) -> None:
        """Connect ``name`` to new members and disconnect it from former ones, as the real transport does."""
        before, self._known[name] = self._known[name].members, now
        for peer in (other for other in self._known if other != name):
            was, is_now = before.get(peer), now.members.get(peer)
            if was is not None and (is_now is None or is_now.id != was.id):
                seconds = 0.0 if is_now is not None else _GOODBYE_SECONDS
                self.world.at(seconds, lambda peer=peer: self._end(name, peer))  # type: ignore[misc]
            if is_now is not None:
                self.world.at(0.05, lambda peer=peer: self.connect((name, peer)))  # type: ignore[misc]

    def _end(self, name: str, peer: str) -> None:
        self.disconnect((name, peer))
        self.disconnect((peer, name))

    # -- faults ------------------------------------------------------------------------------------------------
    def cut(self, way: Way) -> None:
        if not self.links[way].cut:
            self.world.record("cut {} -> {}", *way)
        self.links[way].cut = True

    def repair(self, way: Way, *, reset: bool) -> None:
        link = self.links[way]
        if link.cut:
            self.world.record("mended {} -> {}{}", *way, ", reset" if reset else "")
        if reset:
            self.disconnect(way)
        link.cut = False
        held, link.held = link.held, []
        for message in held:
            self.send(*way, message)

    def slow(self, way: Way, extra_seconds: float, seconds: float) -> None:
        self.world.record("{} -> {} takes {:.2f} s longer for {:.1f} s", *way, extra_seconds, seconds)
        link = self.links[way]
        link.slow_until, link.slow_seconds = self.world.now + seconds, extra_seconds

    def passes(self, way: Way) -> bool:
        return self.links[way].up and not self.links[way].cut

    def heal(self) -> None:
        for way in self.links:
            self.repair(way, reset=True)
            self.links[way].slow_until = 0.0

    # -- messages ----------------------------------------------------------------------------------------------
    def send(self, sender: str, receiver: str, message: Message) -> None:
        link = self.links[sender, receiver]
        if not link.up:
            return
        if link.cut:
            link.held.append(message)
            return
        world, faults, random = self.world, self.world.faults, self.world.random
        delay = random.uniform(*faults.delay_seconds)
        if world.now < link.slow_until:
            delay += link.slow_seconds
        session = link.session
        if world.faulty:
            rng = random.random()
            if rng < faults.losses:
                return
            if (rng := rng - faults.losses) < faults.reorders:
                world.at(delay + random.uniform(0.0, 0.3), lambda: self._arrive(sender, receiver, message, session))
                return
            if (rng := rng - faults.reorders) < faults.ghosts:
                world.at(delay + random.uniform(0.0, 2.0), lambda: self._arrive(sender, receiver, message, None))
            elif rng - faults.ghosts < faults.duplicates:
                late = delay + random.uniform(0.0, 0.3)
                world.at(late, lambda: self._arrive(sender, receiver, message, session))
        link.arrival = max(link.arrival, world.now + delay)
        world.at(link.arrival - world.now, lambda: self._arrive(sender, receiver, message, session))

    def _arrive(self, sender: str, receiver: str, message: Message, session: int | None) -> None:
        """Deliver a message. If ``session`` is None, deliver it even if the connection has been reset since."""
        link, node = self.links[sender, receiver], self.world.nodes[receiver]
        if node.replica is None or (session is not None and (not link.up or link.session != session)):
            return
        if link.cut:
            if link.up:
                link.held.append(message)
            return
        self.world.note_message(sender, receiver, message)
        node.replica.receive(sender, message, node.time())
        node.step()


def _is_welcome(sender: Replica, receiver: Replica) -> bool:
    hello = Hello(sender.id, "", sender.members, sender.members_index)
    try:
        committed = receiver.committed_members
        check_membership(receiver.me, receiver.members, receiver.members_index, sender.me, hello, committed)
    except Forbidden:
        return False
    return True
