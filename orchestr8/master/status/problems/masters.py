"""Detect problems with the masters and their store, from the point of view of one master. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from shlex import quote

from orchestr8 import limits
from orchestr8.doctor.host_checks import recommended_free_bytes, slow_disk
from orchestr8.master.status.problems.store_usage import FULL_WARNING_FRACTION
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
# absent_hosts.py replaces this advice when it knows whether the host is up.
_CHECK_SERVICE = "check the service there (systemctl status orchestr8-master)"
_FREE_SPACE = "du -x -d3 -h /var | sort -h | tail  # free up space on the disk that holds the state directory"


def master_problems(raft: RaftStatus, members: Members, progress: Replication, quorum: bool) -> Iterator[Problem]:
    """Yield all master problems except ``state_differs``.

    ``progress`` is the leader's view of replication, or None if the leader could not be reached.
    """
    if not quorum:
        yield no_quorum(raft)
    for peer, why in sorted(raft.refusal_reasons.items()):
        cause = f"{raft.node_id} and {peer} are incompatible: {why}"
        yield _cluster_problem("MastersDisagree", cause, "orchestr8 master list", FAILURE)
    yield from store_problems(raft)
    if quorum:
        yield from (
            _unreachable_voter(name, members) for name in members.voters if _is_unreachable(name, raft, progress)
        )
        yield from filter(None, (_learner_problem(name, members, raft, progress) for name in members.learners))
    voters = len(members.voters)
    if quorum and voters % 2 == 0:  # membership cannot change without a quorum
        # Demoting a working voter while another one is down would cost fault tolerance, or the quorum.
        spare = max(members.voters, key=lambda name: (_is_unreachable(name, raft, progress), name))
        remedy = (
            f"orchestr8 token create --role master  # to join one more; or: orchestr8 master revoke-vote {quote(spare)}"
        )
        yield _cluster_problem(
            "EvenVoters", f"{voters} voting masters tolerate no more failures than {voters - 1}", remedy
        )


def silent_seconds(problem: Problem, raft: RaftStatus, progress: Replication) -> float:
    """Return how long a master or the quorum has been missing. Return 0 for other problems, or if unknown."""
    if problem.reason == "MasterAway" and progress is not None and problem.subject.name in progress:
        return progress[problem.subject.name].silent_seconds or 0.0
    return (raft.last_contact_seconds or 0.0) if problem.reason == "NoQuorum" else 0.0


def no_quorum(raft: RaftStatus) -> Problem:
    """Describe why this master has no quorum."""
    me = raft.node_id
    if raft.replacement is not None:
        return _master_problem(me, "MasterReplaced", raft.replacement.cause(me), raft.replacement.remedy(me), FAILURE)
    remedy = f"power on the missing masters and {_CHECK_SERVICE}; {recovery_advice(raft)}"
    return _cluster_problem(
        "NoQuorum", "no quorum: the cluster is read-only and the data shown may be stale", remedy, FAILURE
    )


def recovery_advice(raft: RaftStatus) -> str:
    return f"if they are permanently lost, run on {recovery_host(raft.node_id, raft.longer_log)}: {RECOVER_COMMAND}"


def store_problems(raft: RaftStatus) -> Iterator[Problem]:
    """Yield disk problems, and a problem if the store is nearly full."""
    me, stats = raft.node_id, raft.stats
    yield from disk_problems(raft)
    yield from map(old_copy, raft.stale_disks)
    if stats is None:
        return
    for name in stats.masters_low_on_space:
        free = f" ({stats.disk_free_bytes // limits.MIB} MiB)" if name == me else ""
        cause = f"No space left on the disk of the state directory{free}: this master leads only if no other master can"
        yield _master_problem(name, "LowOnSpace", cause, _FREE_SPACE, FAILURE, on_host=True)
    full = max(stats.objects / limits.STORE_OBJECTS, stats.store_bytes / stats.store_bytes_max)
    if full > FULL_WARNING_FRACTION:
        size = f"{stats.objects} objects, {stats.store_bytes // limits.MIB} MiB"
        cause = f"the store is {full:.0%} full ({size}): at 100% no more objects can be created"
        yield _cluster_problem("StoreFull", cause, "orchestr8 get all,configmaps,secrets -A  # delete unused objects")


def disk_problems(raft: RaftStatus) -> Iterator[Problem]:
    """Yield the disk problems that only this master knows about."""
    me = raft.node_id
    if raft.has_kept_log:
        yield writes_lost(me)
    if raft.disk_error:
        cause = f"master {me} cannot write its journal: {raft.disk_error}"
        yield _master_problem(me, "DiskNotWritable", cause, _FREE_SPACE, FAILURE, on_host=True)
    if (stats := raft.stats) is None:
        return
    wanted_bytes = recommended_free_bytes("master", stats.disk_total_bytes)
    if (
        stats.disk_free_bytes < wanted_bytes and me not in stats.masters_low_on_space
    ):  # otherwise it is a failure, which every master reports
        free, wanted = stats.disk_free_bytes // limits.MIB, wanted_bytes // limits.MIB
        cause = f"the disk of the state directory has only {free} MiB free ({wanted} MiB recommended)"
        yield _master_problem(me, "LowOnSpace", cause, _FREE_SPACE, on_host=True)
    if slow := slow_disk(me, stats.sync_p99_seconds or 0.0, stats.sync_min_seconds):
        yield slow


def old_copy(copy: StaleDisk) -> Problem:
    """Describe a master that was started with an old copy of its disk."""
    state = "it will not vote until it has caught up" if copy.is_behind else "it has caught up"
    cause = (
        f"master {copy.name} was started with an old copy of its disk: its log ended at entry {copy.last_index}, and it"
        f" had acknowledged {copy.acknowledged_index}; {state}"
    )
    remedy = "Never restore a snapshot of a master's host: remove the master and add it again"
    return _master_problem(copy.name, OLD_COPY_OF_DISK, cause, remedy)


def writes_lost(name: str) -> Problem:
    """Describe a master whose old log contains acknowledged writes that the other masters have lost."""
    cause = (
        f"master {name} has acknowledged writes that the cluster lost when other masters were started from old copies"
        f" of their disks; its former log is kept as raft/{KEPT}* in its state directory"
    )
    remedy = f"reapply the lost changes or restore a backup, then move raft/{KEPT}* out of the state directory"
    return _master_problem(name, "WritesLost", cause, remedy, FAILURE, on_host=True)


def state_differs(audit: AuditStatus) -> Problem:
    """Describe a failed consistency check. This is the only problem that concerns the stored data itself."""
    if audit.differing:
        cause = (
            f"the state of {', '.join(audit.differing)} differs from the majority's at index {audit.index}, so it is "
            "shutting down"
        )
        return _cluster_problem(STATE_DIFFERS, cause, REMEDY, FAILURE)
    names = ", ".join(audit.undecided)
    cause = f"the states of {names} differ at index {audit.index} and no majority agrees; writes are rejected"
    remedy = "bring the missing masters back, or restore a backup (orchestr8 backup restore BACKUP)"
    return _cluster_problem(STATE_DIFFERS, cause, remedy, FAILURE)


def _is_unreachable(name: str, raft: RaftStatus, progress: Replication) -> bool:
    """Return whether the master is unreachable. Prefer the leader's view, since only our own link may be down."""
    if progress is not None and name in progress:
        return not progress[name].connected
    return name != raft.node_id and name not in raft.connected


def _unreachable_voter(name: str, members: Members) -> Problem:
    cause = f"master {name} ({members.members[name].address}) is unreachable"
    return _master_problem(
        name, "MasterAway", cause, f"make sure that {name} is powered on, and {_CHECK_SERVICE}", FAILURE
    )


def _learner_problem(name: str, members: Members, raft: RaftStatus, progress: Replication) -> Problem | None:
    """Return why a learner is not being promoted, or None if it is meant to stay a learner or is nearly caught up."""
    if members.members[name].id == INVITED:
        remedy = (
            "orchestr8 token create --role master  # to join its host; to cancel: "
            f"orchestr8 master remove {quote(name)}"
        )
        return _master_problem(name, "MasterNotJoined", f"master {name} was added but has not joined yet", remedy)
    if _is_unreachable(name, raft, progress):
        remedy = f"make sure that {name} is powered on, and {_CHECK_SERVICE}"
        return _master_problem(name, "MasterAway", f"master {name} is a learner and is unreachable", remedy)
    lag = progress[name].lag_entries if progress is not None and name in progress else 0
    if members.members[name].held or lag <= limits.MEMBER_LAG_ENTRIES:
        return None
    cause = f"master {name} is {lag} entries behind; it will vote when it has caught up"
    return _master_problem(name, "LearnerBehind", cause, "orchestr8 master list")


def _cluster_problem(reason: str, cause: str, remedy: str, severity: Severity = WARNING) -> Problem:
    return Problem(reason=reason, cause=cause, hurts=CLUSTER, remedy=remedy, severity=severity)


def _master_problem(
    name: str, reason: str, cause: str, remedy: str, severity: Severity = WARNING, *, on_host: bool = False
) -> Problem:
    """Return a problem of one master. ``on_host`` means that the remedy must be run on that master's host."""
    hosts = (name,) if on_host else ()
    return Problem(reason=reason, cause=cause, hurts=f"master {name}", remedy=remedy, severity=severity, hosts=hosts)
