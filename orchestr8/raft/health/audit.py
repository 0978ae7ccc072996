"""Compares the state of running masters, so that divergence is detected in minutes rather than at a restore.

Shortly after its election, and then every limits.AUDIT_SECONDS, the leader appends a log entry that makes every master
record the digest of its state at that index. The leader collects the digests, compares them and sends the result to all
masters.

If a majority agrees, any master that differs is wrong, even if it is the leader. Its store fails with Diverged, and it
restarts with a fresh copy. Without a majority there is no way to know which state is correct. Writes are then rejected
until a majority agrees again, because they would build on a state that may be wrong.

Only masters of the same version are compared, because two versions may encode the same object differently. No new audit
entry is appended while there are no writes.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping

import msgspec
import structlog
import trio

from orchestr8 import __version__, limits
from orchestr8.errors import Diverged, Unavailable
from orchestr8.raft.core.proposals import AppliedEntry
from orchestr8.raft.core.quorum import is_majority
from orchestr8.raft.driver import Driver
from orchestr8.raft.files.log import AUDIT_ENTRY
from orchestr8.raft.health.stats import AuditStatus
from orchestr8.raft.transport import PeerTransport
from orchestr8.raft.watch import Signal
from orchestr8.rpc.methods import Empty, RpcCall
from orchestr8.rpc.service import MASTERS, RpcPeer

REMEDY = (
    "its data is moved aside and it fetches a fresh copy; if that fails, run "
    "`orchestr8 master remove NAME` and add it again"
)
_RESPONSE_TIMEOUT_SECONDS = 10.0

_log = structlog.get_logger("orchestr8.raft")


class DigestRequest(msgspec.Struct, frozen=True):
    index: int  # of the state whose digest is requested


class MasterDigest(msgspec.Struct, frozen=True):
    """A master's digest at the requested index, or "" if it installed a snapshot instead of applying that entry."""

    digest: str
    version: str


class AuditResult(msgspec.Struct, frozen=True):
    """The result of one comparison.

    ``digest`` is the majority's digest, and ``odd`` lists the masters that differ from it. ``undecided`` lists the
    masters that differ when there is no majority. ``silent`` lists the voters that reported no digest.
    """

    index: int
    digest: str
    odd: tuple[str, ...] = ()
    undecided: tuple[str, ...] = ()
    silent: tuple[str, ...] = ()

    @property
    def clean(self) -> bool:
        return not self.odd and not self.undecided


DIGEST = RpcCall[DigestRequest, MasterDigest]("raft.digest", MASTERS)
RESULT = RpcCall[AuditResult, Empty]("raft.verdict", MASTERS)


def compare_digests(index: int, answers: Mapping[str, MasterDigest], voters: Collection[str]) -> AuditResult:
    """Compare the digests of the masters that responded. A majority is counted among all ``voters``."""
    recorded = {name: answer for name, answer in answers.items() if answer.digest}
    silent = tuple(sorted(set(voters) - recorded.keys()))
    holders: dict[str, set[str]] = defaultdict(set)
    digests: dict[str, set[str]] = defaultdict(set)  # by version
    for name, answer in recorded.items():
        holders[answer.digest].add(name)
        digests[answer.version].add(answer.digest)
    for digest, names in holders.items():
        if is_majority(len(names & set(voters)), len(voters)):
            versions = {recorded[name].version for name in names}
            odd = (name for name, answer in recorded.items() if name not in names and answer.version in versions)
            return AuditResult(index, digest, odd=tuple(sorted(odd)), silent=silent)
    undecided = (name for name, answer in recorded.items() if len(digests[answer.version]) > 1)
    return AuditResult(index, "", undecided=tuple(sorted(undecided)), silent=silent)


class StateAuditor:
    """Runs the comparisons on the leader, and stores the last result on every master.

    ``at`` is the time of that result on trio's clock. ``completed`` fires for each result.
    """

    def __init__(self, me: str, driver: Driver, transport: PeerTransport) -> None:
        self._me = me
        self._driver = driver
        self._transport = transport
        self.result: AuditResult | None = None
        self.at = float("-inf")
        self.completed = Signal()
        self.fail = driver.fail

    def status(self) -> AuditStatus | None:
        result = self.result
        if result is None:
            return None
        return AuditStatus(result.index, trio.current_time() - self.at, result.odd, result.undecided)

    @property
    def refusal_reason(self) -> str:
        """Return the reason why this leader must reject writes, or "" if it may accept them."""
        result = self.result
        if result is None or not result.undecided or not self._driver.replica.leads:
            return ""
        return (
            f"the states of {', '.join(result.undecided)} differ at index {result.index} and no majority agrees; what"
            " to do: bring the missing masters back, or restore a backup: orchestr8 backup restore BACKUP"
        )

    # -- on the leader -----------------------------------------------------------------------------------------
    async def run(self) -> None:
        while True:
            pause = limits.AUDIT_SOON_SECONDS
            while self._driver.replica.leads_with_full_state and self._driver.replica.peers:
                with trio.move_on_after(pause):
                    while self._driver.replica.leads_with_full_state:
                        await self._driver.changed.wait()
                if self._driver.replica.leads_with_full_state:
                    pause = await self._audit()
            await self._driver.changed.wait()

    async def _audit(self) -> float:
        """Compare once, and return the seconds until the next comparison."""
        index = await self._index_to_compare()
        if index is None:
            return limits.AUDIT_SOON_SECONDS
        answers = {self._me: self._local_digest(index)}

        await self._transport.call_all(DIGEST, DigestRequest(index), _RESPONSE_TIMEOUT_SECONDS, answers.__setitem__)
        result = compare_digests(index, answers, self._driver.replica.members.voters)
        if not self._driver.replica.leads:
            return limits.AUDIT_SOON_SECONDS
        await self._transport.call_all(RESULT, result, _RESPONSE_TIMEOUT_SECONDS)
        self._record_result(result)
        return limits.AUDIT_SECONDS if result.clean else limits.AUDIT_SOON_SECONDS

    async def _index_to_compare(self) -> int | None:
        """Return an index with a local digest: the last audited one if nothing was written since, else a new one."""
        replica = self._driver.replica
        if self.result is not None and self.result.index == replica.applied_index:
            return replica.applied_index
        with trio.move_on_after(_RESPONSE_TIMEOUT_SECONDS):
            outcome = await self._driver.append_entry(AUDIT_ENTRY)
            return outcome.index if isinstance(outcome, AppliedEntry) else None
        return None

    # -- on every master ---------------------------------------------------------------------------------------
    async def serve_digest(self, peer: RpcPeer, params: DigestRequest) -> MasterDigest:
        self._transport.check_is_member(peer)
        await self._driver.applied.wait(params.index)
        return self._local_digest(params.index)

    async def serve_result(self, peer: RpcPeer, result: AuditResult) -> None:
        self._transport.check_is_member(peer)
        if self._driver.replica.leader != peer.short_name:
            raise Unavailable(f"this master does not recognise {peer.short_name} as the leader")
        self._record_result(result)

    def _local_digest(self, index: int) -> MasterDigest:
        return MasterDigest(dict(self._driver.replica.audit_digests).get(index, ""), __version__)

    def _record_result(self, result: AuditResult) -> None:
        self.result, self.at = result, trio.current_time()
        if result.odd:
            _log.error("the state of a master differs from the majority's", masters=result.odd, index=result.index)
        if result.undecided:
            _log.error("the masters' states differ and no majority agrees", masters=result.undecided)
        self.completed.fire()
        local = self._local_digest(result.index).digest
        if self._me in result.odd and local and local != result.digest:
            self.fail(
                Diverged(f"the state of {self._me} differs from the majority's at index {result.index}: {REMEDY}")
            )
