"""The stored state of a CA rotation. trust/rotation.py decides how it advances."""

from __future__ import annotations

import datetime as dt
from typing import NamedTuple

import msgspec

from orchestr8.pki.authorities import Step


class Confirmation(msgspec.Struct, frozen=True):
    """The last ``step`` that a host has completed, and the time ``since`` which it has trusted the new CA."""

    step: Step
    since: dt.datetime


class Rotation(msgspec.Struct, frozen=True, kw_only=True):
    """The progress of a rotation.

    ``old`` and ``new`` are fingerprints; ``new`` is "" until the leader has created that CA. The old CA is dropped no
    earlier than ``drop_at``. ``confirmed`` and ``problems`` are keyed by ``Participant.title``. The rotation does not
    wait for the hosts in ``shut_out``. ``finished_at`` is when the last host dropped the old CA.
    """

    generation: int
    old: str
    new: str = ""
    step: Step = Step.TRUST
    started_at: dt.datetime
    drop_at: dt.datetime
    confirmed: dict[str, Confirmation] = {}
    problems: dict[str, str] = {}
    shut_out: tuple[str, ...] = ()
    finished_at: dt.datetime | None = None

    @property
    def version(self) -> tuple[int, Step]:
        return self.generation, self.step

    def has_confirmed(self, host: Participant, step: Step) -> bool:
        return host.title in self.confirmed and self.confirmed[host.title].step >= step


class Participant(NamedTuple):
    """A master or a node. A host with both roles is two participants."""

    role: str
    name: str
    is_present: bool = True
    is_voter: bool = False

    @property
    def title(self) -> str:
        return f"{self.role} {self.name}"
