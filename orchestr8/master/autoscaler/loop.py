"""Look at every HorizontalPodAutoscaler a few times a minute while this master leads, and carry out what was decided.

The usage is what the nodes reported in the last minute; custom and external metrics are asked of their adapters at each
look. What is remembered between looks lives as long as this term of leadership: a new leader begins with the number
that it finds, and takes nothing away before it has watched long enough.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping

import structlog
import trio

from orchestr8.clock import Clock
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.messages import Identity
from orchestr8.master.autoscaler.adapters import AdapterAnswers, AdapterQuery
from orchestr8.master.autoscaler.decide import ScalingHistory, adapter_queries, decide
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.transactions import transactions
from orchestr8.master.events import record_events
from orchestr8.master.nodes.usage import NodeUsage
from orchestr8.master.protocols import StateReader, TransactionProposer
from orchestr8.names import NameGenerator
from orchestr8.pki.bearer_tokens import account_groups, account_user
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan

LOOK_SECONDS = 15.0  # as in Kubernetes; nodes tell their usage every ten
_KIND = "HorizontalPodAutoscaler"
_COMPONENT = "horizontal-pod-autoscaler"
_ASK_SECONDS = 10.0
# Adapters know Kubernetes' autoscaler by this account, and their charts bind roles to it.
_IDENTITY = Identity(account_user("kube-system", _COMPONENT), (*account_groups("kube-system"), "system:authenticated"))

# (name of the APIService, path with query, as whom) to the body of the answer. Raises Orchestr8Error.
GetFromAdapter = Callable[[str, str, Identity], Awaitable[bytes]]

_log = structlog.get_logger("orchestr8.autoscaler")


async def run_autoscaler(
    leadership: TransactionProposer,
    store: StateReader,
    clock: Clock,
    names: NameGenerator,
    usage: Callable[[], Awaitable[Mapping[str, NodeUsage]]],
    get: GetFromAdapter,
) -> None:
    """Scale during one term of leadership, until cancelled. ``usage``: returns that of each node."""
    remembered: dict[str, ScalingHistory] = {}  # by the autoscaler's uid
    while True:
        await trio.sleep(LOOK_SECONDS)
        if not store.view().stored_list(_KIND):
            continue
        answers = await _ask_adapters(get, adapter_queries(store.view()))
        uses = await usage()
        known, remembered = remembered, {}
        for stored in store.view().stored_list(_KIND):
            uid, now = stored.obj.metadata.uid, Moment(clock.now(), clock.monotonic_seconds())
            history = known.get(uid, ScalingHistory())
            plan, remembered[uid] = decide(store.view(), stored.key, now, uses, history, answers)
            await _carry_out(leadership, store, stored.key, plan, now, names)


async def _ask_adapters(get: GetFromAdapter, queries: Iterable[AdapterQuery]) -> AdapterAnswers:
    """Ask side by side, for a bounded time in all: a silent adapter must not keep other workloads from scaling."""
    answers: dict[AdapterQuery, bytes | str] = dict.fromkeys(queries, f"no answer within {_ASK_SECONDS:g} s")

    async def ask(query: AdapterQuery) -> None:
        try:
            answers[query] = await get(query.api_service, query.path, _IDENTITY)
        except Orchestr8Error as error:
            answers[query] = error.message

    with trio.move_on_after(_ASK_SECONDS):
        async with trio.open_nursery() as nursery:
            for query in answers:
                nursery.start_soon(ask, query)
    return answers


async def _carry_out(
    leadership: TransactionProposer, store: StateReader, key: Key, plan: Plan, now: Moment, names: NameGenerator
) -> None:
    """Propose the plan; what does not go through is decided anew at the next look."""
    try:
        for txn in transactions(store.view(), key, plan, now.wall, names):
            await leadership.propose(txn)
        events_txn = record_events(store.view(), [(_COMPONENT, note) for note in plan.events], now.wall, names)
        if events_txn.writes:
            await leadership.propose(events_txn)
    except Orchestr8Error as error:
        _log.debug("autoscaler overtaken", key="/".join(key), code=error.code)
