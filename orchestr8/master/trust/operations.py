"""The certificate API at /orchestr8/v1/certificates, for administrators only.

GET  certificates                                              the CAs, hosts, users and the rotation
POST certificates/rotate   {overlapSeconds, finish, shutOut}   start a rotation, or change the running one
POST certificates/revoke   {name, force}                       revoke a user's certificates, bindings and operations
POST certificates/issued   {certificate}                       record the certificate of a new kubeconfig
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Annotated, Any

import msgspec
import trio

from orchestr8.api.operation import CANCELLED, Operation, operation_command
from orchestr8.errors import BadRequest, Conflict, CorruptState, Forbidden, NotFound, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.access import trust_record
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.lost_requesters import is_requester_revoked
from orchestr8.master.access.operation_requests import operations_in, unfinished_requests
from orchestr8.master.access.rotation_state import Participant, Rotation
from orchestr8.master.access.trust_record import Record
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.operations.objects import find_operation
from orchestr8.master.operations.route import cancel_step
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.state.batches import TransactionStep, step_batches, transaction
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.trust import clients, rotation
from orchestr8.master.trust.keeper import PROGRESS, SYNC, TrustKeeper
from orchestr8.master.trust.leader import ask_nodes
from orchestr8.master.trust.rotation import MASTER, NODE
from orchestr8.pki import certificates
from orchestr8.pki.authorities import Step
from orchestr8.pki.ca import BACKDATED
from orchestr8.rpc.methods import Received, RpcStream, StreamOpener
from orchestr8.rpc.methods.workers import KUBELET_FORGET_CLIENTS, PKI_CERTIFICATE
from orchestr8.rpc.service import PeerCertificate
from orchestr8.store.view import View
from orchestr8.util.names import NameGenerator

_NODE_SECONDS = 3.0
# The report and new kubeconfigs must work without a quorum, because they may be needed to restore it.
_QUORUM_SECONDS = 2.0
_ATTEMPTS = 5
_LONGEST_OVERLAP_SECONDS = 60 * 86_400  # masters renew their certificates after this long
_IRREVOCABLE_PREFIXES = {
    "system:master:": (
        "a master has the CA's key: run `orchestr8 master remove NAME`, then `orchestr8 certificate rotate-ca`"
    ),
    "system:serviceaccount:": "a ServiceAccount uses tokens, which become invalid when it is deleted",
}


class _RotateParams(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    overlap_seconds: Annotated[float, msgspec.Meta(ge=0, le=_LONGEST_OVERLAP_SECONDS)] | None = None
    finish: bool = False
    shut_out: tuple[str, ...] = ()


class _RevokeParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    name: Annotated[str, msgspec.Meta(min_length=1, max_length=253)]
    force: bool = False


class _IssuedParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    certificate: str


class CertificateOperations:
    def __init__(self, keeper: TrustKeeper, sessions: StreamOpener, names: NameGenerator) -> None:
        self._keeper = keeper
        self._sessions = sessions
        self._names = names

    async def answer(self, deps: FeatureDeps, call: Call) -> Response:
        """Raises Forbidden, NotFound, BadRequest, Conflict and the store's errors."""
        if not is_admin(call.identity, self._keeper.store.view()):
            raise Forbidden(f'User "{call.identity.user}" may not see or change certificates: only administrators may')
        match call.request.method, call.rest:
            case "GET", []:
                result = await self._report()
            case "POST", ["rotate"]:
                result = await self._rotate(call.request.json(_RotateParams))
            case "POST", ["revoke"]:
                result = await self._revoke(deps, call.request.json(_RevokeParams), call.identity)
            case "POST", ["issued"]:
                result = await self._record_issued(call.request.json(_IssuedParams))
            case _:
                raise NotFound(NO_SUCH_RESOURCE)
        return json_response(result)

    async def _report(self) -> dict[str, Any]:
        keeper = self._keeper
        with trio.move_on_after(_QUORUM_SECONDS), suppress(Unavailable):
            await keeper.store.read_barrier()
        masters, nodes = await keeper.ask_all(PROGRESS), await self._ask_nodes(PKI_CERTIFICATE)
        view, hosts, own = keeper.store.view(), keeper.hosts(), keeper.trust.authorities
        stored = trust_record.read(view)
        host_certificates = {Participant(MASTER, name).title: each.certificate for name, each in masters.items()}
        for name, answer in nodes.items():
            host_certificates[Participant(NODE, name).title] = answer
        known = [*stored.issued, *(client for each in masters.values() for client in each.clients)]
        report: dict[str, Any] = {
            "authorities": [
                {
                    "name": each.name,
                    "fingerprint": each.fingerprint,
                    "notAfter": each.certificate.not_valid_after_utc.timestamp(),
                    "signsClients": each is own.signer,
                    "signsServers": each is own.server,
                }
                for each in (own.current, own.incoming)
                if each is not None
            ],
            "hosts": [_host_json(each, host_certificates.get(each.title)) for each in hosts],
            "people": clients.people(view, known, keeper.trust, keeper.clock.now()),
            "revoked": keeper.trust.revoked,
            "rotation": None,
        }
        if stored.rotation is not None:
            api_clients = {uid for each in masters.values() for uid in each.pods}
            report["rotation"] = {
                **_rotation_json(stored.rotation, hosts, keeper.clock.now()),
                "pods": clients.pods_to_restart(view, stored.rotation, api_clients),
                "tokenSecrets": clients.token_secrets(view),
            }
        return report

    async def _rotate(self, params: _RotateParams) -> dict[str, Any]:
        keeper = self._keeper
        await keeper.store.read_barrier()

        def apply_params(stored: Record) -> Record:
            now, running = keeper.clock.now(), stored.rotation
            if running is None or not rotation.is_running(running):
                if params.finish:
                    raise Conflict("no rotation is running: `orchestr8 certificate rotate-ca` starts one")
                running = rotation.requested(running, keeper.trust.authorities, now)
            if (seconds := 0 if params.finish else params.overlap_seconds) is not None:
                running = msgspec.structs.replace(running, drop_at=now + dt.timedelta(seconds=seconds))
            return msgspec.structs.replace(stored, rotation=rotation.without(running, params.shut_out, keeper.hosts()))

        written = (await keeper.update(apply_params)).rotation
        assert written is not None
        return _rotation_json(written, keeper.hosts(), keeper.clock.now())

    async def _revoke(self, deps: FeatureDeps, params: _RevokeParams, identity: Identity) -> dict[str, Any]:
        keeper, name = self._keeper, params.name
        for prefix, remedy in _IRREVOCABLE_PREFIXES.items():
            if name.startswith(prefix):
                raise BadRequest(f"{name} cannot be revoked: {remedy}")
        if name == identity.user and not params.force:
            raise Conflict(
                f"you are {name}, and would lock yourself out: add --force, then create a new kubeconfig with "
                "`orchestr8 kubeconfig` as root on a master"
            )
        await keeper.store.read_barrier()
        masters = await keeper.ask_all(PROGRESS)
        known = [
            *trust_record.read(keeper.store.view()).issued,
            *(one for each in masters.values() for one in each.clients),
        ]
        # A master whose clock runs ahead has issued certificates with later dates, which must be covered too.
        now = keeper.clock.now().timestamp()
        latest = int(min(max(each.at for each in masters.values()), now + BACKDATED.total_seconds() / 2))

        def revoked(stored: Record) -> Record:
            at = max(latest, int(keeper.clock.now().timestamp()), keeper.trust.revoked.get(name, 0) + 1)
            issued = tuple(each for each in stored.issued if each.common_name != name)
            return msgspec.structs.replace(stored, revoked={**stored.revoked, name: at}, issued=issued)

        unfinished = {each.obj.metadata.uid for each in unfinished_requests(keeper.store.view())}
        await keeper.update(revoked)
        notified = {Participant(MASTER, each).title for each in await keeper.ask_all(SYNC)}
        notified |= {Participant(NODE, each).title for each in await self._ask_nodes(KUBELET_FORGET_CLIENTS)}
        bindings, operations = await self._unbind(name), await _cancel_operations(deps, name, unfinished)
        get_logger().warning("certificates revoked", user=name, by=identity.user, bindings=bindings)
        return {
            "bindings": bindings,
            **operations,
            "wasKnown": bool(bindings) or any(operations.values()) or any(each.common_name == name for each in known),
            "singleSignOn": bool(cluster_settings(keeper.store.view()).spec.authentication.jwt),
            "notReached": [each.title for each in keeper.hosts() if each.title not in notified],
        }

    async def _unbind(self, name: str) -> list[str]:
        store, done, tries = self._keeper.store, [], 0
        while steps := clients.unbinding(store.view(), name):
            batch = next(step_batches(steps))
            try:
                await store.propose(transaction(self._names.uid(), [step for _, step in batch]))
            except (Conflict, NotFound) as error:
                if (tries := tries + 1) == _ATTEMPTS:
                    raise Conflict(
                        f"{name} is revoked, but its bindings are being changed concurrently: repeat the command"
                    ) from error
            else:
                done += [title for title, _ in batch]
        return done

    async def _record_issued(self, params: _IssuedParams) -> dict[str, Any]:
        try:
            certificate = certificates.as_peer(params.certificate.encode())
        except CorruptState as error:
            raise BadRequest(f"certificate: {error.message}") from error

        def add_certificate(stored: Record) -> Record:
            issued = clients.with_issued(stored.issued, certificate, self._keeper.clock.now())
            return msgspec.structs.replace(stored, issued=issued)

        with trio.move_on_after(_QUORUM_SECONDS):
            await self._keeper.update(add_certificate)
            return {}
        raise Unavailable("no leader is responding: the certificate was not recorded")

    async def _ask_nodes(self, method: RpcStream[None, None, Received]) -> dict[str, Received]:
        nodes = [each.name for each in self._keeper.hosts() if each.role == NODE]
        return await ask_nodes(self._sessions, nodes, method, None, _NODE_SECONDS)


async def _cancel_operations(deps: FeatureDeps, user: str, were_unfinished: set[str]) -> dict[str, list[Any]]:
    """Cancel a revoked user's uncommitted operations, and list them and the committed ones.

    The leader cancels them too, but the response must not depend on whether it has done so yet.
    """

    def cancel(operation: Operation, view: View) -> TransactionStep | None:
        current = find_operation(view, operation.namespace, operation.name)
        return None if current is None or current.status.committed else cancel_step(current, view)

    def find_operations() -> list[Operation]:
        view = deps.store.view()
        own = (each for each in operations_in(view) if each.status.requester.user == user)
        recent = (each for each in own if not each.is_finished or each.obj.metadata.uid in were_unfinished)
        return [each for each in recent if is_requester_revoked(view, each)]

    await deps.store.read_barrier()
    for each in find_operations():
        await propose_steps(deps, partial(cancel, each))
    await deps.store.read_barrier()
    cancelled, continuing = [], []
    for each in find_operations():
        described = {"namespace": each.namespace, "name": each.name}
        if each.status.committed and not each.is_finished:
            continuing.append(described | {"cancel": operation_command("cancel", each.name, each.namespace)})
        elif not each.is_finished or each.status.phase == CANCELLED:
            cancelled.append(described)
    return {"cancelledOperations": cancelled, "continuingOperations": continuing}


def _host_json(host: Participant, certificate: PeerCertificate | None) -> dict[str, Any]:
    dates = {"issuer": certificate.issuer, "notAfter": certificate.not_after} if certificate is not None else {}
    return {"role": host.role, "name": host.name, "present": host.is_present, **dates}


def _rotation_json(running: Rotation, hosts: Sequence[Participant], now: dt.datetime) -> dict[str, Any]:
    waiting = rotation.waiting_for(running, hosts) if running.finished_at is None else []
    behind = {each.name for each in hosts if not running.has_confirmed(each, Step.SIGN)}
    return {
        "step": running.step.name.lower(),
        "line": rotation.describe(running, hosts),
        "startedAt": running.started_at.timestamp(),
        "dropAt": running.drop_at.timestamp(),
        "rests": rotation.rests(running, hosts, now),
        "finished": running.finished_at is not None,
        "waitingFor": [{"role": each.role, "name": each.name, "present": each.is_present} for each in waiting],
        "shutOut": [name for name in running.shut_out if name in behind],
    }
