"""Serve ``POST /orchestr8/v1/whatif``, which takes a scenario from scenarios.py and returns a ``TrialOutcome``.

A scenario for nodes or a workload requires permission to get them. Objects are applied with the caller's own
permissions, as in a dry run. Any master can handle the request.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import partial
from weakref import WeakValueDictionary

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api import kinds
from orchestr8.api.access.rules import Attributes
from orchestr8.errors import BadRequest, NotFound, TooManyRequests
from orchestr8.master.apiserver.audit import AuditEntry
from orchestr8.master.apiserver.authentication import authenticate
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE, ResourceTarget
from orchestr8.master.whatif import outcome as outcomes
from orchestr8.master.whatif import scenarios, simulation
from orchestr8.master.whatif.replication import add_drain_findings, add_loss_findings
from orchestr8.master.whatif.volumes import lost_volume_notes, unprotected_notes

ApplyScenario = Callable[..., Awaitable[None]]  # (trial, findings=)


class WhatIf:
    """The what-if handler of one master. It limits concurrency, because each simulation copies the indexes."""

    def __init__(self, cluster_cidr: str) -> None:
        self._cluster_cidr = cluster_cidr
        self._copies = trio.Semaphore(limits.WHATIF_AT_ONCE)
        self._in_flight = Counter[str]()
        self._user_locks = WeakValueDictionary[str, trio.Lock]()  # limits each user to one copy at a time

    async def answer(self, deps: ApiDeps, call: Call) -> Response:
        """Run one simulation. Raises BadRequest, Forbidden, NotFound, TooManyRequests and Unavailable."""
        if call.request.method != "POST" or call.rest:
            raise NotFound(NO_SUCH_RESOURCE)
        call.require_any("get")
        question: scenarios.Question = call.request.json(scenarios.Question)  # type: ignore[arg-type]
        user = call.identity.user
        if self._in_flight[user] >= limits.WHATIF_PER_USER:
            raise TooManyRequests("your earlier what-if requests are still running: try again when they have finished")
        self._in_flight += Counter([user])
        try:
            await deps.store.read_barrier()
            apply_scenario = await _prepare_scenario(deps, call, question)
            async with self._user_locks.setdefault(user, trio.Lock()), self._copies:
                with closing(simulation.Trial(deps, self._cluster_cidr, _SecretAudit(deps, call))) as trial:
                    outcome = await _simulate(trial, deps, call, question, apply_scenario)
        finally:
            self._in_flight -= Counter([user])
        return json_response(outcome)


class _SecretAudit:
    """Audit log for the copy. It records the requests for Secrets, because "unchanged" confirms a guessed value."""

    def __init__(self, deps: ApiDeps, call: Call) -> None:
        self._deps = deps
        self._call = call
        sender = authenticate(call.request, deps.verifier, deps.is_master, deps.trust).user
        self._by = sender if sender != call.identity.user else ""

    def record(self, entry: AuditEntry) -> None:
        if self._deps.audit is not None and entry.resource == "secrets":
            self._deps.audit.record(
                msgspec.structs.replace(
                    entry,
                    time=self._deps.clock.now(),
                    by=self._by,
                    address=self._call.request.remote,
                    path=self._call.request.path,
                    dry_run=entry.verb != "get",
                    revision=self._deps.store.revision,
                )
            )


async def _simulate(
    trial: simulation.Trial, deps: ApiDeps, call: Call, question: scenarios.Question, apply_scenario: ApplyScenario
) -> outcomes.TrialOutcome:
    findings = outcomes.TrialFindings()
    with trio.move_on_after(limits.WHATIF_SECONDS) as scope:
        try:
            await trial.begin()
            await apply_scenario(trial, findings=findings)
        except simulation.TrialLimitExceeded as error:
            findings.limit = str(error)
    if scope.cancelled_caught:
        findings.limit = f"limit of {limits.WHATIF_SECONDS} s"
    without = question.nodes if isinstance(question, scenarios.Drain | scenarios.Lose) else ()
    may_read = partial(_may_read, call)
    if isinstance(question, scenarios.Lose):
        add_loss_findings(trial.before, trial.view(), without, findings, may_read, deps.clock.now())
        findings.notes += lost_volume_notes(deps.store.view(), without, may_read, deps.clock.now())
    elif isinstance(question, scenarios.Drain):
        add_drain_findings(trial.before, trial.view(), without, findings, may_read)
    findings.notes += unprotected_notes(trial.before, without, may_read) if without else ()
    return await outcomes.describe(trial, findings, may_read, without)


async def _prepare_scenario(deps: ApiDeps, call: Call, question: scenarios.Question) -> ApplyScenario:
    """Authorize and validate the scenario, and return the function that applies it to a copy."""
    match question:
        case scenarios.Drain():
            _check_nodes(deps, call, question.nodes)
            return partial(scenarios.drain, question=question, caller=call.identity)
        case scenarios.Lose():
            for name in question.nodes:
                call.require(_read_permission("Node", "", name))
            masters = (await deps.masters.describe())["masters"]
            _check_nodes(deps, call, tuple(set(question.nodes) - {each["name"] for each in masters}))
            return partial(scenarios.lose, question=question, masters=masters)
        case scenarios.Add():
            return partial(
                scenarios.add, question=question, target=_workload(deps, call, question), caller=call.identity
            )
        case scenarios.Apply():
            manifests = await scenarios.manifests_of(question)
            return partial(scenarios.apply, manifests=manifests, namespace=question.namespace, caller=call.identity)


def _check_nodes(deps: ApiDeps, call: Call, names: tuple[str, ...]) -> None:
    for name in names:
        call.require(_read_permission("Node", "", name))
        if deps.store.view().stored("Node", "", name) is None:
            raise NotFound(f'nodes "{name}" not found')


def _workload(deps: ApiDeps, call: Call, question: scenarios.Add) -> ResourceTarget:
    """Return the named workload. Without a kind, use the first match that the caller can read."""
    candidates = [each for each in scenarios.SCALED_KINDS if question.kind.lower() in ("", each.lower())]
    if not candidates:
        raise BadRequest(
            f"kind: {question.kind[:80]!r} has no replicas: use one of {', '.join(scenarios.SCALED_KINDS)}"
        )
    namespace, name = question.namespace, question.name
    for kind in candidates:
        if _may_read(call, kind, namespace, name) and deps.store.view().stored(kind, namespace, name) is not None:
            return ResourceTarget(kinds.by_name(kind), namespace, name)
    call.require(_read_permission(candidates[0], namespace, name))
    raise NotFound(f'there is no {question.kind or "scalable workload"} "{name}" in namespace "{namespace}"')


def _may_read(call: Call, kind: str, namespace: str, name: str) -> bool:
    return call.may(_read_permission(kind, namespace, name))


def _read_permission(kind: str, namespace: str, name: str) -> Attributes:
    row = kinds.by_name(kind)
    return Attributes("get", row.group, row.plural, namespace=namespace, name=name)
