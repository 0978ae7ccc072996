"""Reports to the masters which revision of the assignments this node's Service rules reflect."""

from __future__ import annotations

import math

import trio

from orchestr8 import limits
from orchestr8.errors import Unavailable
from orchestr8.rpc.methods.workers import RULES_LOADED, RulesParams
from orchestr8.rpc.service import RpcService

_RESPONSE_SECONDS = 0.2  # a master keeps waiting only for a node that responds


class LoadedRules:
    """The revision of the rules in the kernel."""

    def __init__(self) -> None:
        self._revision = 0
        self._behind_since = math.inf
        self._changed = trio.Event()
        self.service = RpcService(RULES_LOADED.answered_by(self._answer))

    def record(self, revision: int) -> None:
        if revision != self._revision:
            self._revision, self._behind_since = revision, math.inf
            self._changed.set()
            self._changed = trio.Event()

    async def _answer(self, params: RulesParams) -> int:
        if self._revision < params.revision:
            self._behind_since = min(self._behind_since, trio.current_time())
            # Otherwise one broken node would delay the stop of every pod in the cluster until the deadline.
            if trio.current_time() > self._behind_since + limits.RULES_SECONDS_MAX:
                raise Unavailable("this node is not loading new Service rules")
            with trio.move_on_after(_RESPONSE_SECONDS):
                await self._changed.wait()
        return self._revision
