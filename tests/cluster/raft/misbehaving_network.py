"""Duplicate, replay and reorder Raft messages between real masters.

TLS prevents this on the wire, so the faults are injected between the RPC connection and TLS, where messages are still
lists in frames. Messages from earlier connections to the same peer are also replayed, as a master with mixed-up queues
might do. For message loss, see Lab.lose.
"""

from __future__ import annotations

import random
from collections import Counter, defaultdict, deque
from typing import Any

import trio

from orchestr8.rpc.frame import MESSAGE, FrameDecoder, encode
from orchestr8.rpc.network import Network, StreamHandler
from orchestr8.rpc.service import RpcPeer

_REPEATED, _REPLAYED, _SWAPPED = 0.2, 0.1, 0.2  # probabilities per message, frame and frame
_REMEMBERED = 500


class FaultyNetwork:
    """A network wrapper that injects message faults. ``done`` counts each kind of fault."""

    def __init__(self, network: Network, rng: random.Random) -> None:
        self.done: Counter[str] = Counter()
        self._network = network
        self._rng = rng
        self._sent: dict[str, deque[Any]] = defaultdict(lambda: deque(maxlen=_REMEMBERED))

    async def dial(self, address: str) -> tuple[trio.abc.Stream, RpcPeer]:
        stream, peer = await self._network.dial(address)
        return _Stream(stream, self, address), peer

    async def serve(
        self, address: str, handler: StreamHandler, *, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
    ) -> None:
        await self._network.serve(address, handler, task_status=task_status)

    def meddle(self, address: str, batch: list[Any]) -> list[Any]:
        rng, sent = self._rng, self._sent[address]
        out: list[Any] = []
        for message in batch:
            out.append(message)
            if rng.random() < _REPEATED:
                self.done["repeated"] += 1
                out.append(message)
        if sent and rng.random() < _REPLAYED:
            self.done["replayed"] += 1
            out.insert(rng.randint(0, len(out)), rng.choice(sent))
        if len(out) > 1 and rng.random() < _SWAPPED:
            self.done["swapped"] += 1
            place = rng.randrange(len(out) - 1)
            out[place], out[place + 1] = out[place + 1], out[place]
        sent.extend(batch)
        return out


class _Stream(trio.abc.Stream):
    def __init__(self, stream: trio.abc.Stream, mischief: FaultyNetwork, address: str) -> None:
        self._stream = stream
        self._mischief = mischief
        self._address = address
        self._frames = FrameDecoder()

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        out = b"".join(encode(self._meddled(frame)) for frame, _ in self._frames.feed(bytes(data)))
        if out:
            await self._stream.send_all(out)

    def _meddled(self, frame: Any) -> Any:
        match frame:
            case [kind, number, [{"type": _}, *_] as batch] if kind == MESSAGE:
                return [kind, number, self._mischief.meddle(self._address, batch)]
            case _:
                return frame

    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        return await self._stream.receive_some(max_bytes)

    async def aclose(self) -> None:
        await self._stream.aclose()
