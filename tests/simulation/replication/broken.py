"""Planted bugs. Each removes one safeguard from the real code, or from the simulated host's commands."""

from __future__ import annotations

import inspect
import textwrap
from collections.abc import Callable
from types import CodeType
from typing import Any, NamedTuple

from orchestr8.api.storage.replication import CopyReport, Replication
from orchestr8.master.storage.replication import arbiter
from orchestr8.worker.agent.storage.replication import rewinds, steps
from tests.simulation.replication.device import Device
from tests.simulation.replication.host import Host
from tests.simulation.replication.worker import Worker


class Bug(NamedTuple):
    """The replacement of ``old`` with ``new`` in the source of a function."""

    function: Callable[..., Any]
    old: str
    new: str

    def compile(self) -> CodeType:
        source = textwrap.dedent(inspect.getsource(self.function))
        assert source.count(self.old) == 1, f"{self.function.__name__} has changed, so update the planted bug"
        namespace: dict[str, Any] = {}
        exec("from __future__ import annotations\n" + source.replace(self.old, self.new), namespace)
        return namespace[self.function.__name__].__code__


BUGS = {
    # The masters
    "takeover by a stale copy": Bug(
        arbiter._take_over,
        "_taken_over(record) if is_lost and _can_serve(record, record.secondary, situation)",
        "replace(_taken_over(record), current=(record.secondary,)) if is_lost and record.secondary in situation.ready",
    ),
    "reports of old epochs count": Bug(arbiter.decide, " if report.epoch == record.epoch", ""),
    "a grant keeps the peer current": Bug(
        arbiter._grant_writing_alone, "_without_secondary(record, reports)", "record"
    ),
    "a takeover keeps the link": Bug(arbiter._taken_over, ", link=record.epoch + 1", ""),
    "current before the resync ends": Bug(
        arbiter._is_synchronized, ' and report.disk == report.peer_disk == "UpToDate"', ""
    ),
    "current on the secondary's word": Bug(arbiter._add_synchronized_copy, " and _is_synchronized(primary)", ""),
    "damaged copies stay current": Bug(arbiter._drop_damaged_copy, "len(record.current) < 2", "True"),
    "a restore goes unnoticed": Bug(Replication.predates_restore, "return revision", "return False and revision"),
    "a restore keeps the old record": Bug(arbiter._verify, "newest.epoch > record.epoch", "False"),
    "a restore asks only one node": Bug(arbiter._verify, "if all(", "if any("),
    "a broken link keeps its secret": Bug(arbiter._retire_broken_link, "if record.link < record.epoch", "if False"),
    "a rewound host's reports count": Bug(CopyReport.merged_into, "return stored if", "return self if"),
    # The node
    "a rewind goes unnoticed": Bug(rewinds.is_behind, "return 0 <", "return False\n    0 <"),
    "writes are not counted": Bug(rewinds.counted, "if is_witnessed", "if False"),
    "a restarted copy gets only recent blocks": Bug(steps._next_copy, "if device is None and", "if False and"),
    "writing alone without a grant": Bug(steps._role_step, "not _is_granted(node, record, since)", "False"),
    "an old record counts as a grant": Bug(steps._is_granted, "granted_in > waiting_since and ", ""),
    "any new record counts as a grant": Bug(steps._is_granted, " and record.current == (record.primary,)", ""),
    "a grant outlives a resync": Bug(
        steps._role_step, 'None if device.peer_disk == "UpToDate" else since', "waiting_since"
    ),
    "a deposed primary resumes": Bug(
        steps._decide,
        "(CopyStep.TAKE_DOWN,), report",
        "(CopyStep.RESUME if device.is_frozen else CopyStep.TAKE_DOWN,), report",
    ),
    "a deposed primary stays up": Bug(steps._decide, "if is_deposed or (", "if ("),
    "an unverified record is followed": Bug(steps.followed_record, "if is_trusted", "if record is not None"),
    "a disk failure is not recorded": Bug(steps._has_failed, "return copy.has_failed\n", "return False\n"),
    "a lost copy is created empty": Bug(steps._without_copy, "None if desired.node in record.current else ", ""),
    "the only copy connects as secondary": Bug(steps._may_connect, "record.current != (node,) and ", ""),
    "a restarted copy connects at once": Bug(steps._may_connect, "not in _NEEDS_GRANT", '!= "Outdated"'),
    "an outdated copy connects at once": Bug(steps._may_connect, "not in _NEEDS_GRANT", '!= "Consistent"'),
    "an outdated peer is called at once": Bug(
        steps._may_connect, 'is_granted or device.peer_disk == "Unknown"', "True"
    ),
    "an empty copy never connects": Bug(steps._may_connect, 'record.stage == "Creating"', "False"),
    # The host
    "a returning copy keeps the old link": Bug(Worker._link, "str(record.link)", "record.primary"),
    "a copy keeps its generation": Bug(Host._forget_generation, "    forget_generation(disk)", "    pass"),
    "pods survive a take-down": Bug(Host._take_down, "self.pod = None", "pass"),
    "every mount formats": Bug(Host._mount, "if not visible & FILE_SYSTEM:", "if True:"),
    "no freeze when the link breaks": Bug(Device.lose_connection, "|= self.is_primary", "|= False"),
    "no freeze without data": Bug(Device.change, "|= self.is_primary", "|= False"),
}
