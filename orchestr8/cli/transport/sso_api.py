"""Anonymous requests to the masters' single sign-on endpoints."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from typing import Any, TypeVar
from urllib.parse import urlencode

import msgspec

from orchestr8.cli.transport.http import RESPONSE_SECONDS, ApiClient
from orchestr8.client.access import Access
from orchestr8.errors import NotFound, OutcomeUnknown, Unavailable
from orchestr8.util.dashboard_urls import DASHBOARD_PATH

T = TypeVar("T")
_PATH = f"{DASHBOARD_PATH}/sso"
_STATUS_BYTES = 65_536


class SsoStatus(msgspec.Struct, rename="camel"):
    enabled: bool
    certificate_authority: str


class IssuedTokens(msgspec.Struct, rename="camel"):
    """The result of a login or a refresh. Only a login has ``servers``, which are the masters, and ``warnings``."""

    user: str
    groups: list[str]
    issuer: str
    id_token: str
    refresh_token: str
    expires_in: float
    servers: list[str] = []
    warnings: list[str] = []


class _SsoClient(ApiClient):
    def __init__(self, access: Access, parameters: Mapping[str, str]) -> None:
        super().__init__(access)
        self._parameters = parameters

    @property
    def headers(self) -> tuple[tuple[str, str], ...]:
        return (("Orchestr8-Sso", urlencode(self._parameters)),)


def fetch_status(access: Access) -> SsoStatus:
    """Return whether single sign-on is configured, and the cluster's CA. Raises API errors."""
    with closing(ApiClient(access)) as api:
        try:
            body = bytearray()
            for chunk in api.stream(_PATH, silent_seconds=RESPONSE_SECONDS):
                body += chunk
                if len(body) > _STATUS_BYTES:
                    break
            return msgspec.json.decode(body, type=SsoStatus)
        except (NotFound, ValueError, msgspec.MsgspecError) as error:
            raise unsupported_server(api.server) from error


def unsupported_server(server: str) -> NotFound:
    return NotFound(f"{server} does not support single sign-on: check the URL and its port")


def post(access: Access, step: str, parameters: Mapping[str, str]) -> Any:
    """Run one step of a login on the first reachable master, and return the JSON response. Raises API errors."""
    with closing(_SsoClient(access, parameters)) as api:
        try:
            return api.request("POST", f"{_PATH}/{step}").json()
        except OutcomeUnknown as error:  # a login changes nothing in the cluster
            raise Unavailable(error.message) from error
        except ValueError as error:
            raise unsupported_server(api.server) from error


def parse(response: Any, shape: type[T]) -> T:
    try:
        return msgspec.convert(response, shape)
    except msgspec.ValidationError as error:
        raise Unavailable(f"the master sent an invalid login response: {error}") from error
