"""RPC services without declarations, for tests of the transport and for fake peers that speak the raw wire form."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

import msgspec

from orchestr8.rpc.service import MASTERS, NODES, PUBLIC, CallHandler, RpcBinding, RpcService, StreamHandler


def untyped_service(
    methods: Mapping[str, CallHandler] | None = None,
    streams: Mapping[str, StreamHandler] | None = None,
    *,
    roles: Collection[str] = (MASTERS, NODES),
    public: Collection[str] = (),
) -> RpcService:
    def roles_of(name: str) -> frozenset[str]:
        return frozenset((PUBLIC,) if name in public else roles)

    return RpcService(
        *(RpcBinding(name, roles_of(name), call=handler) for name, handler in (methods or {}).items()),
        *(RpcBinding(name, roles_of(name), stream=handler) for name, handler in (streams or {}).items()),
    )


class ServiceCaller:
    """Calls a service's handlers directly, through msgpack."""

    def __init__(self, service: RpcService) -> None:
        self._service = service

    async def call(self, method: str, params: Any) -> Any:
        return _through_msgpack(await self._service.methods[method](None, _through_msgpack(params)))


def _through_msgpack(value: Any) -> Any:
    return msgspec.msgpack.decode(msgspec.msgpack.encode(value))
