"""What a rewind stores, so that a new leader can continue it. No Secret is stored: objects are read at each attempt."""

from __future__ import annotations

import msgspec

from orchestr8.applications.boundary import Scope
from orchestr8.applications.databases.objects import Database
from orchestr8.master.storage.recovery.choice import EarlierClaimData
from orchestr8.store.command import Key


class RewindState(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The objects ``keys`` return to the time or point ``to``, or else to ``revisions``, or to another ``database``.

    ``revisions`` has the name of each workload's revision, because its number changes when it is used again. ``nodes``
    and ``fetched`` have the destination and the trash entry of each claim that is fetched first. ``done`` counts the
    finished items of ``data``. ``had_data`` lists the claims that had a volume at the ``point``.
    """

    to: str
    keys: list[Key]
    workloads: list[Key]
    claims: list[str]
    data: list[EarlierClaimData]
    scope: Scope | None = None
    revisions: list[tuple[Key, str]] | None = None
    database: Database | None = None
    is_templates_only: bool = False  # its undo then needs no history either
    pauses_branch: bool = True
    remarks: list[str] = []
    is_fetching: bool = False
    nodes: dict[str, str] = {}
    fetched: dict[str, str] = {}
    point: str = ""
    had_data: list[str] = []
    done: int = 0
    is_starting: bool = False

    @property
    def is_undoing(self) -> bool:
        return bool(self.point) and self.to == self.point
