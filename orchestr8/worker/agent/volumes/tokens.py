"""Requests ServiceAccount tokens for pods from a master, and renews them after 80% of their lifetime.

While no master is reachable, pods keep their current tokens. A token is stored only in the pod's in-memory volume,
where the agent finds it after a restart but not after a reboot. A host that boots with no master available starts its
pods without tokens, and the files appear once a master is back. Source: Kubernetes, "Projected Volumes"
(serviceAccountToken).
"""

from __future__ import annotations

import base64
import math
from collections.abc import Callable, Iterator, Mapping
from typing import Protocol

import msgspec

from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.token_volume import TOKEN_SECONDS
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.methods.nodes import NODE_TOKEN, TokenParams, call_master
from orchestr8.util.clock import Clock
from orchestr8.util.wakeup import next_tick
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.host.volumes.base import VolumePending

RENEWED_AFTER = 0.8  # fraction of a token's lifetime after which it is renewed
_CALL_SECONDS = 5.0
_RETRY_SECONDS = 10.0
_CHECK_SECONDS = 10.0
_WAIT_FOR_MASTER_SECONDS = 20.0  # after this, pods start without a token; enough for a master that is also booting


class PodTokenRequest(msgspec.Struct, frozen=True):
    """A token that is projected into a pod's volume. An empty ``audience`` means the API server."""

    volume: str
    path: str
    audience: str
    seconds: int


class _IssuedToken(msgspec.Struct, frozen=True):
    """A token in use.

    ``token`` is empty if the pod started without one. ``renew_at`` is in monotonic seconds. ``is_refused`` means that a
    master refused to renew it because the account no longer exists.
    """

    token: bytes
    renew_at: float
    is_refused: bool = False


class _Claims(msgspec.Struct, frozen=True):
    iat: int
    exp: int


class ConfiguredTask(Protocol):
    """A pod task that refreshes its files when notified."""

    def configuration_changed(self) -> None: ...


def token_requests(pod: Pod) -> Iterator[PodTokenRequest]:
    for volume in pod.spec.volumes:
        for source in volume.projected.sources if volume.projected is not None else ():
            if (token := source.service_account_token) is not None:
                seconds = token.expiration_seconds or TOKEN_SECONDS
                yield PodTokenRequest(volume.name, token.path, token.audience or "", seconds)


class ServiceAccountTokens:
    """Requests and renews pod tokens. ``connection()`` returns the master connection, if any."""

    def __init__(self, host: Host, clock: Clock, connection: Callable[[], RpcConnection | None]) -> None:
        self._connection = connection
        self._host = host
        self._clock = clock
        self._tokens: dict[tuple[str, PodTokenRequest], _IssuedToken] = {}
        self._unreachable_since: dict[str, float] = {}  # by pod uid

    async def for_pod(self, pod: Pod) -> dict[tuple[str, str], bytes]:
        """Return the currently available tokens for the pod's volumes, by volume and path.

        Raises VolumePending while it is still waiting for a first token.
        """
        tokens = {(request.volume, request.path): await self._token(pod, request) for request in token_requests(pod)}
        return {file: token for file, token in tokens.items() if token}

    async def expire_unless_signed_by(self, pod: Pod, key_id: str) -> bool:
        """Mark the pod's tokens that another key signed for renewal. Return whether its files contain such a token."""
        from orchestr8.pki.bearer_tokens import named_key_id  # PyJWT is needed only during a key rotation

        found = False
        for request in token_requests(pod):
            key = (pod.metadata.uid, request)
            in_file = await self._host.read_volume_file(pod.metadata.uid, request.volume, request.path)
            kept = self._tokens.get(key, _IssuedToken(in_file, -math.inf))
            if kept.is_refused:
                continue
            if kept.token and named_key_id(kept.token) != key_id:  # includes tokens not yet written to a file
                self._tokens[key] = _IssuedToken(kept.token, -math.inf)
            found |= bool(in_file) and named_key_id(in_file) != key_id
        return found

    def forget(self, pod_uid: str) -> None:
        self._unreachable_since.pop(pod_uid, None)
        for key in [key for key in self._tokens if key[0] == pod_uid]:
            del self._tokens[key]

    async def run(self, tasks: Mapping[str, ConfiguredTask]) -> None:
        """Periodically trigger a file refresh for pods whose tokens are due for renewal."""
        while True:
            now = self._clock.monotonic_seconds()
            due = {uid for (uid, _), kept in self._tokens.items() if kept.renew_at <= now}
            for uid in due if self._connection() is not None else ():
                if uid in tasks:
                    tasks[uid].configuration_changed()
            if await self._clock.sleep_unless_stepped(max(0.0, next_tick(_CHECK_SECONDS) - now)):
                # By the new time, the tokens may have expired or not be valid yet.
                self._tokens = {key: msgspec.structs.replace(kept, renew_at=now) for key, kept in self._tokens.items()}

    async def _token(self, pod: Pod, request: PodTokenRequest) -> bytes:
        key = (pod.metadata.uid, request)
        kept = self._tokens.get(key) or await self._saved_token(pod.metadata.uid, request)
        if kept is None or kept.renew_at <= self._clock.monotonic_seconds():
            try:
                kept = await self._request_token(pod, request)
            except Orchestr8Error as error:
                now = self._clock.monotonic_seconds()
                if kept is None and not self._may_start_without_token(pod.metadata.uid, error, now):
                    raise VolumePending(f"no token for volume {request.volume!r} yet: {error.message}") from error
                get_logger().debug(
                    "failed to renew a pod's token; will retry", pod=pod.metadata.name, why=error.message
                )
                is_refused = isinstance(error, NotFound | Forbidden)
                kept = _IssuedToken(kept.token if kept is not None else b"", now + _RETRY_SECONDS, is_refused)
        self._tokens[key] = kept
        return kept.token

    def _may_start_without_token(self, pod_uid: str, error: Orchestr8Error, now: float) -> bool:
        """Return whether the masters have been unreachable for so long that the pod should start without a token."""
        if not isinstance(error, Unavailable):
            self._unreachable_since.pop(pod_uid, None)
            return False
        return now - self._unreachable_since.setdefault(pod_uid, now) >= _WAIT_FOR_MASTER_SECONDS

    async def _request_token(self, pod: Pod, request: PodTokenRequest) -> _IssuedToken:
        meta, requested_at = pod.metadata, self._clock.monotonic_seconds()
        params = TokenParams(meta.namespace, meta.name, meta.uid, request.audience, request.seconds)
        response = await call_master(self._connection(), NODE_TOKEN, params, _CALL_SECONDS)
        return _IssuedToken(response.token.encode(), requested_at + RENEWED_AFTER * response.seconds)

    async def _saved_token(self, pod_uid: str, request: PodTokenRequest) -> _IssuedToken | None:
        """Return the token that a previous run of the agent wrote."""
        token = await self._host.read_volume_file(pod_uid, request.volume, request.path)
        try:
            body = token.split(b".")[1]
            claims = msgspec.json.decode(base64.urlsafe_b64decode(body + b"=" * (-len(body) % 4)), type=_Claims)
        except (IndexError, ValueError, msgspec.MsgspecError):
            return None
        renew = claims.iat + RENEWED_AFTER * (claims.exp - claims.iat)
        now = self._clock.now().timestamp()
        left_seconds = renew - now if claims.iat <= now else 0.0  # the clock may have been set back
        return _IssuedToken(token, self._clock.monotonic_seconds() + left_seconds)
