"""Reconcile every HorizontalPodAutoscaler periodically while this master is the leader.

Resource usage comes from the nodes' reports of the last minute. Custom and external metrics are fetched from their
adapters on every pass. The scaling history lasts for one leadership term, so a new leader starts from the current
replica count and does not scale down until a stabilization window has passed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping

import structlog
import trio

from orchestr8.error_boundary import ErrorBoundary, raising
from orchestr8.errors import Orchestr8Error
from orchestr8.master.access.identity import Identity
from orchestr8.master.autoscaler import adapters
from orchestr8.master.autoscaler import decide as decisions
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.transactions import transactions
from orchestr8.master.state.events import record_events, report_error
from orchestr8.master.state.protocols import AdmitWrites, StateReader, TransactionProposer, WritesDenied, admit_all
from orchestr8.pki.bearer_tokens import account_groups, account_user
from orchestr8.rpc.methods.nodes import NodeUsage
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan, PlannedEvent
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator

SYNC_PERIOD_SECONDS = 15.0  # as in Kubernetes; nodes report usage every ten seconds
_KIND = "HorizontalPodAutoscaler"
_COMPONENT = "horizontal-pod-autoscaler"
_QUERY_TIMEOUT_SECONDS = 10.0
# The account of Kubernetes' autoscaler, to which the adapters' charts bind their roles.
_IDENTITY = Identity(account_user("kube-system", _COMPONENT), (*account_groups("kube-system"), "system:authenticated"))

# Takes (APIService name, path with query, identity) and returns the response body. Raises Orchestr8Error.
GetFromAdapter = Callable[[str, str, Identity], Awaitable[bytes]]

_log = structlog.get_logger("orchestr8.autoscaler")


async def run_autoscaler(
    leadership: TransactionProposer,
    store: StateReader,
    clock: Clock,
    names: NameGenerator,
    usage: Callable[[], Awaitable[Mapping[str, NodeUsage]]],
    get: GetFromAdapter,
    admit: AdmitWrites = admit_all,
) -> None:
    """Run for one leadership term, until cancelled. ``usage`` returns the usage of each node."""
    histories: dict[str, decisions.ScalingHistory] = {}  # by the autoscaler's uid
    while True:
        await trio.sleep(SYNC_PERIOD_SECONDS)
        if not store.view().stored_list(_KIND):
            continue
        answers = await _query_adapters(get, decisions.adapter_queries(store.view()))
        node_usage = await usage()
        previous, histories = histories, {}
        for stored in store.view().stored_list(_KIND):
            uid, now = stored.obj.metadata.uid, Moment(clock.now(), clock.monotonic_seconds())
            history = previous.get(uid, decisions.ScalingHistory())
            with ErrorBoundary("an autoscaler", key=stored.key) as boundary:
                plan, histories[uid] = decisions.decide(store.view(), stored.key, now, node_usage, history, answers)
                await _execute(leadership, store, stored.key, plan, now, names, admit)
            if boundary.message:
                view = store.view()
                await report_error(leadership.propose, view, stored.key, _COMPONENT, boundary.message, now.wall, names)
            await trio.lowlevel.checkpoint()  # an empty plan does not wait for anything


async def _query_adapters(get: GetFromAdapter, queries: Iterable[adapters.AdapterQuery]) -> adapters.AdapterAnswers:
    """Query the adapters concurrently under one timeout, so that a hung adapter cannot block other workloads."""
    answers: dict[adapters.AdapterQuery, bytes | str] = dict.fromkeys(
        queries, f"no response within {_QUERY_TIMEOUT_SECONDS:g} s"
    )

    async def fetch(query: adapters.AdapterQuery) -> None:
        try:
            with raising(Orchestr8Error, "a metrics query", path=query.path):
                answers[query] = await get(query.api_service, query.path, _IDENTITY)
        except Orchestr8Error as error:
            answers[query] = error.message

    with trio.move_on_after(_QUERY_TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            for query in answers:
                nursery.start_soon(fetch, query)
    return answers


async def _execute(
    leadership: TransactionProposer,
    store: StateReader,
    key: Key,
    plan: Plan,
    now: Moment,
    names: NameGenerator,
    admit: AdmitWrites,
) -> None:
    """Propose the plan. If that fails, the next pass recomputes it."""
    try:
        events = plan.events
        try:
            for txn in transactions(store.view(), key, plan, now.wall, names):
                await leadership.propose(await admit(_COMPONENT, txn))
        except WritesDenied as error:
            stored = store.view().stored(*key)
            events = (PlannedEvent(stored.obj, "Warning", "FailedRescale", error.message),) if stored else ()
        events_txn = record_events(store.view(), [(_COMPONENT, event) for event in events], now.wall, names)
        if events_txn.writes:
            await leadership.propose(events_txn)
    except Orchestr8Error as error:
        _log.debug("autoscaler plan not committed", key="/".join(key), code=error.code)
