"""Serve the RPC method by which a node requests service account tokens for its pods."""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api.access.reviews import BoundObjectReference, TokenRequestSpec
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.pods.mirror_pods import mirrored_uid
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import Forbidden, NotFound
from orchestr8.master.access.service_accounts import issue
from orchestr8.master.nodes.sessions import node_name
from orchestr8.master.state.protocols import NodeStore
from orchestr8.pki.trust import Trust
from orchestr8.rpc.service import NODES, RpcPeer, RpcService
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator


class TokenParams(msgspec.Struct, frozen=True):
    """Parameters of ``node.token``. An empty ``audience`` means the API server; ``seconds`` is the token's lifetime."""

    namespace: str
    name: str
    uid: str
    audience: str
    seconds: int


class NodeTokenService:
    """The ``node.token`` RPC method, through which nodes get tokens for their pods.

        node.token   {namespace, name, uid, audience, seconds}   -> {token, seconds}

    A node only gets tokens for pods that are bound to it, and only for those pods' ServiceAccounts. Each token is bound
    to its pod.
    """

    def __init__(self, store: NodeStore, trust: Trust, clock: Clock, names: NameGenerator) -> None:
        self._store = store
        self._trust = trust
        self._clock = clock
        self._names = names
        self.service = RpcService({"node.token": self._token}, roles=(NODES,))

    async def _token(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        node, request = node_name(peer), msgspec.convert(params, TokenParams)
        await self._store.read_barrier()
        view = self._store.view()
        pod = view.get(Pod, request.namespace, request.name)
        if pod is None or pod.metadata.uid != request.uid or pod.spec.node_name != node:
            raise Forbidden(f"no pod {request.namespace}/{request.name} with uid {request.uid} is bound to node {node}")
        if mirrored_uid(pod):  # a node can create mirror pods in any namespace
            raise Forbidden(
                f"pod {request.namespace}/{request.name} mirrors a static pod, which has no service account"
            )
        name = pod.spec.service_account_name or "default"
        account = view.get(ServiceAccount, request.namespace, name)
        if account is None:
            raise NotFound(f'serviceaccounts "{name}" not found')
        spec = TokenRequestSpec(
            audiences=(request.audience,) if request.audience else (),
            expiration_seconds=request.seconds,
            bound_object_ref=BoundObjectReference(kind="Pod", name=request.name, uid=request.uid),
        )
        issued = issue(self._trust.authorities.signer, account, spec, view, self._clock.now(), self._names.uid())
        return {"token": issued.token, "seconds": request.seconds}
