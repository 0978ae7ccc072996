"""Gets the tokens of pods' ServiceAccounts from a master, and renews them after four fifths of their life.

While no master answers pods work on with the tokens they have. A token is kept nowhere but in the pod's volume, in
memory; there the agent finds it again after a restart, but not after a boot. A host that boots while no master is there
starts its pods without: the token's file appears as soon as a master is back.
Source: Kubernetes, "Projected Volumes" (serviceAccountToken).
"""

from __future__ import annotations

import base64
import math
from collections.abc import Callable, Iterator, Mapping
from typing import Protocol

import msgspec
import trio

from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.token_volume import TOKEN_SECONDS
from orchestr8.clock import Clock
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.pki.bearer_tokens import named_key_id
from orchestr8.rpc.connection import RpcConnection
from orchestr8.wakeup import next_tick
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.volumes.plan import VolumePending

RENEWED_AFTER = 0.8  # the part of a token's life after which it is renewed
_CALL_SECONDS = 5.0
_RETRY_SECONDS = 10.0
_LOOK_SECONDS = 10.0
_ALONE_SECONDS = 20.0  # then pods start without a token; a master that boots at the same time is there by then


class PodTokenRequest(msgspec.Struct, frozen=True):
    """Describes a token that a pod has as a file of a volume. ``audience`` "" stands for the API."""

    volume: str
    path: str
    audience: str
    seconds: int


class _IssuedToken(msgspec.Struct, frozen=True):
    """Holds a token in use. ``token`` is b"" when the pod started without one. ``renew_at`` is in monotonic seconds.
    With ``is_refused`` a master has said that the pod gets no other: its account is gone."""

    token: bytes
    renew_at: float
    is_refused: bool = False


class _Claims(msgspec.Struct, frozen=True):
    iat: int
    exp: int


class ConfiguredTask(Protocol):
    """Looks after a pod, and writes its files anew when it is told to."""

    def configuration_changed(self) -> None: ...


def token_requests(pod: Pod) -> Iterator[PodTokenRequest]:
    for volume in pod.spec.volumes:
        for source in volume.projected.sources if volume.projected is not None else ():
            if (token := source.service_account_token) is not None:
                seconds = token.expiration_seconds or TOKEN_SECONDS
                yield PodTokenRequest(volume.name, token.path, token.audience or "", seconds)


class ServiceAccountTokens:
    """Gets tokens for pods and renews them. ``connection()``: the one to the present master, if any."""

    def __init__(self, host: Host, clock: Clock, connection: Callable[[], RpcConnection | None]) -> None:
        self._connection = connection
        self._host = host
        self._clock = clock
        self._tokens: dict[tuple[str, PodTokenRequest], _IssuedToken] = {}
        self._unanswered_since: dict[str, float] = {}  # by pod uid

    async def for_pod(self, pod: Pod) -> dict[tuple[str, str], bytes]:
        """Return by volume and path all tokens that the pod's volumes ask for and that can be had now.

        Raises VolumePending while a master may still give a first one.
        """
        tokens = {(request.volume, request.path): await self._token(pod, request) for request in token_requests(pod)}
        return {file: token for file, token in tokens.items() if token}

    async def expire_unless_signed_by(self, pod: Pod, key_id: str) -> bool:
        """Make the pod's tokens due that another key has signed, and return whether any such is in its files."""
        found = False
        for request in token_requests(pod):
            key = (pod.metadata.uid, request)
            in_file = await self._host.read_volume_file(pod.metadata.uid, request.volume, request.path)
            kept = self._tokens.get(key, _IssuedToken(in_file, -math.inf))
            if kept.is_refused:
                continue
            if kept.token and named_key_id(kept.token) != key_id:  # also one that waits for the pod's other volumes
                self._tokens[key] = _IssuedToken(kept.token, -math.inf)
            found |= bool(in_file) and named_key_id(in_file) != key_id
        return found

    def forget(self, pod_uid: str) -> None:
        self._unanswered_since.pop(pod_uid, None)
        for key in [key for key in self._tokens if key[0] == pod_uid]:
            del self._tokens[key]

    async def run(self, tasks: Mapping[str, ConfiguredTask]) -> None:
        """Have the files of pods written anew when their tokens are due, for ever."""
        while True:
            now = self._clock.monotonic_seconds()
            due = {uid for (uid, _), kept in self._tokens.items() if kept.renew_at <= now}
            for uid in due if self._connection() is not None else ():
                if uid in tasks:
                    tasks[uid].configuration_changed()
            await trio.sleep_until(next_tick(_LOOK_SECONDS))

    async def _token(self, pod: Pod, request: PodTokenRequest) -> bytes:
        key = (pod.metadata.uid, request)
        kept = self._tokens.get(key) or await self._saved_token(pod.metadata.uid, request)
        if kept is None or kept.renew_at <= self._clock.monotonic_seconds():
            try:
                kept = await self._request_token(pod, request)
            except Orchestr8Error as error:
                now = self._clock.monotonic_seconds()
                if kept is None and not self._is_alone(pod.metadata.uid, error, now):
                    raise VolumePending(f"no token for volume {request.volume!r} yet: {error.message}") from error
                get_logger().debug("a pod's token is not renewed yet", pod=pod.metadata.name, why=error.message)
                is_refused = isinstance(error, NotFound | Forbidden)
                kept = _IssuedToken(kept.token if kept is not None else b"", now + _RETRY_SECONDS, is_refused)
        self._tokens[key] = kept
        return kept.token

    def _is_alone(self, pod_uid: str, error: Orchestr8Error, now: float) -> bool:
        """Return whether no master could be asked for so long that the pod had better start without a token."""
        if not isinstance(error, Unavailable):
            self._unanswered_since.pop(pod_uid, None)
            return False
        return now - self._unanswered_since.setdefault(pod_uid, now) >= _ALONE_SECONDS

    async def _request_token(self, pod: Pod, request: PodTokenRequest) -> _IssuedToken:
        connection, meta = self._connection(), pod.metadata
        if connection is None:
            raise Unavailable("no master is connected")
        params = {"namespace": meta.namespace, "name": meta.name, "uid": meta.uid}
        began = self._clock.monotonic_seconds()
        with trio.move_on_after(_CALL_SECONDS):
            answer = await connection.call(
                "node.token", {**params, "audience": request.audience, "seconds": request.seconds}
            )
            return _IssuedToken(answer["token"].encode(), began + RENEWED_AFTER * answer["seconds"])
        raise Unavailable("the master did not answer in time")

    async def _saved_token(self, pod_uid: str, request: PodTokenRequest) -> _IssuedToken | None:
        """Return the token that the agent wrote before it was restarted."""
        token = await self._host.read_volume_file(pod_uid, request.volume, request.path)
        try:
            body = token.split(b".")[1]
            claims = msgspec.json.decode(base64.urlsafe_b64decode(body + b"=" * (-len(body) % 4)), type=_Claims)
        except (IndexError, ValueError, msgspec.MsgspecError):
            return None
        renew = claims.iat + RENEWED_AFTER * (claims.exp - claims.iat)
        left_seconds = renew - self._clock.now().timestamp()
        return _IssuedToken(token, self._clock.monotonic_seconds() + left_seconds)
