"""Find what is wrong with the masters and their store, from what one master knows. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from orchestr8 import limits
from orchestr8.doctor.host_checks import slow_disk, wanted_free_bytes
from orchestr8.problems import CLUSTER, FAILURE, WARNING, Problem, Severity
from orchestr8.raft.admin import FollowerProgress
from orchestr8.raft.core.quorum import RECOVER_COMMAND, recovery_host
from orchestr8.raft.health.audit import REMEDY
from orchestr8.raft.health.stats import AuditStatus, RaftStatus, StaleDisk
from orchestr8.raft.membership.founding import KEPT
from orchestr8.raft.membership.members import INVITED, Members

Replication = Mapping[str, FollowerProgress] | None
STATE_DIFFERS = "StateDiffers"
OLD_COPY_OF_DISK = "OldCopyOfDisk"
_FULL_WARNING_SHARE = 0.9
_FREE_SPACE = "du -x -d3 -h /var | sort -h | tail  # free space on the disk of its state directory"


def master_problems(raft: RaftStatus, members: Members, progress: Replication, quorum: bool) -> Iterator[Problem]:
    """Yield the problems, but for ``state_differs``. ``progress``: what the leader sees, None if it was not reached."""
    if not quorum:
        yield no_quorum(raft)
    for peer, why in sorted(raft.refusal_reasons.items()):
        cause = f"{raft.node_id} and {peer} do not work together: {why}"
        yield _of_cluster("MastersDisagree", cause, "orchestr8 master list", FAILURE)
    yield from store_problems(raft)
    if quorum:
        yield from (_absent(name, members) for name in members.voters if _is_away(name, raft, progress))
        yield from filter(None, (_waiting(name, members, raft, progress) for name in members.learners))
    voters = len(members.voters)
    if voters % 2 == 0:
        remedy = (
            f"orchestr8 master add NAME ADDRESS  # or let one only follow: orchestr8 master demote {members.voters[-1]}"
        )
        yield _of_cluster("EvenVoters", f"{voters} masters vote, which is no safer than {voters - 1}", remedy)


def silent_seconds(problem: Problem, raft: RaftStatus, progress: Replication) -> float:
    """Return for how long a master, or the quorum, has been missing; 0 for other problems and if nobody knows."""
    if problem.reason == "MasterAway" and progress is not None and problem.subject.name in progress:
        return progress[problem.subject.name].silent_seconds or 0.0
    return (raft.last_contact_seconds or 0.0) if problem.reason == "NoQuorum" else 0.0


def no_quorum(raft: RaftStatus) -> Problem:
    """Describe why this master has no quorum."""
    me = raft.node_id
    if raft.replacement is not None:
        return _of_master(me, "MasterReplaced", raft.replacement.cause(me), raft.replacement.remedy(me), FAILURE)
    remedy = (
        "start the missing masters (systemctl start orchestr8-master); if they are lost for good, on"
        f" {recovery_host(me, raft.longer_log)}: {RECOVER_COMMAND}"
    )
    return _of_cluster("NoQuorum", "no quorum: what is shown may be old and nothing can be changed", remedy, FAILURE)


def store_problems(raft: RaftStatus) -> Iterator[Problem]:
    """Yield the problems of disks and of the store's size."""
    me, stats = raft.node_id, raft.stats
    yield from disk_problems(raft)
    yield from map(old_copy, raft.stale_disks)
    if stats is None:
        return
    for name in stats.masters_low_on_space:
        free = f" ({stats.disk_free_bytes // limits.MIB} MiB)" if name == me else ""
        cause = f"No space left on the disk of its state directory{free}: it leads no more than it must"
        yield _of_master(name, "LowOnSpace", cause, _FREE_SPACE, FAILURE, there=True)
    full = max(stats.objects / limits.STORE_OBJECTS, stats.store_bytes / limits.STORE_BYTES)
    if full > _FULL_WARNING_SHARE:
        size = f"{stats.objects} objects, {stats.store_bytes // limits.MIB} MiB"
        cause = f"the store is {full:.0%} full ({size}): at 100 % nothing can be created"
        yield _of_cluster("StoreFull", cause, "orchestr8 get all,configmaps,secrets -A  # delete what is not needed")


def disk_problems(raft: RaftStatus) -> Iterator[Problem]:
    """Yield what only this master knows of its disk."""
    me = raft.node_id
    if raft.has_kept_log:
        yield writes_lost(me)
    if raft.disk_error:
        cause = f"master {me} cannot write its journal: {raft.disk_error}"
        yield _of_master(me, "DiskNotWritable", cause, _FREE_SPACE, FAILURE, there=True)
    if (stats := raft.stats) is None:
        return
    wanted_bytes = wanted_free_bytes("master", stats.disk_total_bytes)
    if (
        stats.disk_free_bytes < wanted_bytes and me not in stats.masters_low_on_space
    ):  # that is a failure, and known to all
        free, wanted = stats.disk_free_bytes // limits.MIB, wanted_bytes // limits.MIB
        cause = f"the disk of its state directory has {free} MiB free, and {wanted} MiB should be"
        yield _of_master(me, "LowOnSpace", cause, _FREE_SPACE, there=True)
    if slow := slow_disk(me, stats.sync_p99_seconds or 0.0):
        yield slow


def old_copy(copy: StaleDisk) -> Problem:
    """Describe a master that was started with an old copy of its disk."""
    state = "it does not vote until it has caught up" if copy.is_behind else "it has caught up"
    cause = (
        f"master {copy.name} was started with an old copy of its disk: its log ended at entry {copy.last_index}, and it"
        f" had acknowledged {copy.acknowledged_index}; {state}"
    )
    remedy = "Never put back a snapshot of a master's host: remove the master and add it anew"
    return _of_master(copy.name, OLD_COPY_OF_DISK, cause, remedy)


def writes_lost(name: str) -> Problem:
    """Describe a master that has kept a log with acknowledged writes that the other masters have lost."""
    cause = (
        f"master {name} has acknowledged writes that the cluster lost when other masters were started from old copies"
        f" of their disks; its former log is kept as raft/{KEPT}* in its state directory"
    )
    remedy = f"apply the lost changes again or restore a backup, then move raft/{KEPT}* out of the state directory"
    return _of_master(name, "WritesLost", cause, remedy, FAILURE, there=True)


def state_differs(audit: AuditStatus) -> Problem:
    """Describe a self-check that has found different states: the one problem with the data itself."""
    if audit.differing:
        cause = (
            f"the state of {', '.join(audit.differing)} differs from the majority's at index {audit.index}; it stops"
        )
        return _of_cluster(STATE_DIFFERS, cause, REMEDY, FAILURE)
    names = ", ".join(audit.undecided)
    cause = f"the states of {names} differ at index {audit.index} and no majority agrees; writes are refused"
    remedy = "bring the missing masters back, or restore a backup (orchestr8 backup restore)"
    return _of_cluster(STATE_DIFFERS, cause, remedy, FAILURE)


def _is_away(name: str, raft: RaftStatus, progress: Replication) -> bool:
    """Return whether the master is away as the leader sees it, else this master, which may have lost sight of it."""
    if progress is not None and name in progress:
        return not progress[name].connected
    return name != raft.node_id and name not in raft.connected


def _absent(name: str, members: Members) -> Problem:
    cause = f"master {name} ({members.members[name].address}) is not there"
    remedy = (
        f"systemctl start orchestr8-master  # if it is lost for good: orchestr8 master remove {name}, then orchestr8"
        " master add NAME ADDRESS"
    )
    return _of_master(name, "MasterAway", cause, remedy, FAILURE, there=True)


def _waiting(name: str, members: Members, raft: RaftStatus, progress: Replication) -> Problem | None:
    """Return why a learner does not become a voter, or None when it shall not, or soon will."""
    if members.members[name].id == INVITED:
        remedy = f"orchestr8 token create --role master  # for its host; to forget it: orchestr8 master remove {name}"
        return _of_master(name, "MasterNotJoined", f"master {name} was added and has not come yet", remedy)
    if _is_away(name, raft, progress):
        remedy = f"systemctl start orchestr8-master  # or: orchestr8 master remove {name}"
        return _of_master(name, "MasterAway", f"master {name} is a learner and is not there", remedy, there=True)
    lag = progress[name].lag_entries if progress is not None and name in progress else 0
    if members.members[name].held or lag <= limits.MEMBER_LAG_ENTRIES:
        return None
    cause = f"master {name} is {lag} entries behind; it will vote when it has caught up"
    return _of_master(name, "LearnerBehind", cause, "orchestr8 master list")


def _of_cluster(reason: str, cause: str, remedy: str, severity: Severity = WARNING) -> Problem:
    return Problem(reason=reason, cause=cause, hurts=CLUSTER, remedy=remedy, severity=severity)


def _of_master(
    name: str, reason: str, cause: str, remedy: str, severity: Severity = WARNING, *, there: bool = False
) -> Problem:
    """Return a master's problem. ``there``: the remedy is typed on its host."""
    hosts = (name,) if there else ()
    return Problem(reason=reason, cause=cause, hurts=f"master {name}", remedy=remedy, severity=severity, hosts=hosts)
