"""A helper that reads pod logs over a node's session."""

from __future__ import annotations


async def read_logs(connection: object, **params: object) -> bytes:
    async with connection.stream("pod.logs", params) as stream:  # type: ignore[attr-defined]
        return b"".join([piece async for piece in stream])
