"""Check that masters can use single sign-on providers, for `orchestr8 doctor --all` and `orchestr8 auth oidc set`.

POST /orchestr8/v1/issuers   tries a list of issuers from every master, without changing any setting
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated

import msgspec
import trio

from orchestr8.api.access.rules import ALL, Attributes
from orchestr8.api.cluster.authentication_settings import JwtIssuer
from orchestr8.api.cluster.authentication_validation import MAX_ISSUERS
from orchestr8.doctor.model import CheckResult
from orchestr8.doctor.sign_on import sign_on_check
from orchestr8.errors import NotFound, Orchestr8Error, Unavailable
from orchestr8.master.access.oidc.authenticator import OidcAuthenticator
from orchestr8.master.access.oidc.provider import NO_USABLE_KEY, KeySource, fetch_documents
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.state.protocols import MasterStreams
from orchestr8.pki import id_tokens
from orchestr8.rpc.methods import RpcStream
from orchestr8.rpc.service import MASTERS, RpcService

_MASTER_TIMEOUT_SECONDS = 22.0  # enough for two requests to a provider


class _IssuerList(msgspec.Struct, frozen=True):
    issuers: Annotated[list[JwtIssuer], msgspec.Meta(max_length=MAX_ISSUERS)]


OIDC_CHECK = RpcStream[_IssuerList, None, list[str]]("oidc.check", MASTERS)


class IssuerChecks:
    def __init__(self, me: str, oidc: OidcAuthenticator, others: MasterStreams) -> None:
        self._me = me
        self._oidc = oidc
        self._others = others

    def service(self) -> RpcService:

        return RpcService(OIDC_CHECK.answered_by(lambda wanted: self._find_errors(wanted.issuers)))

    async def examine(self) -> tuple[CheckResult, ...]:
        """Check the current settings from this master."""
        settings, secret_error = self._oidc.load_settings(), ""
        if not settings.jwt:
            return ()
        try:
            self._oidc.read_client_secret(settings)
        except Unavailable as error:
            secret_error = error.message
        return (sign_on_check(self._me, await self._find_errors(each.issuer for each in settings.jwt), secret_error),)

    async def answer(self, _deps: FeatureDeps, call: Call) -> Response:
        """Return each master's ``errors``, and the masters that are ``unreachable``."""
        if call.request.method != "POST" or call.rest:
            raise NotFound(NO_SUCH_RESOURCE)
        call.require(Attributes(ALL, ALL, ALL))
        wanted = call.request.json(_IssuerList)
        errors: dict[str, list[str]] = {}
        unreachable: list[str] = []

        async def ask_master(name: str) -> None:
            try:
                with trio.fail_after(_MASTER_TIMEOUT_SECONDS):
                    async with OIDC_CHECK.open_on(self._others, name, wanted) as stream:
                        errors[name] = await stream.receive()
            except (Orchestr8Error, trio.EndOfChannel, trio.TooSlowError):
                unreachable.append(name)

        async with trio.open_nursery() as nursery:
            for name in self._others.names():
                nursery.start_soon(ask_master, name)
            errors[self._me] = await self._find_errors(wanted.issuers)
        # The command line of 0.3.0 requires "older".
        return json_response({"errors": errors, "older": [], "unreachable": sorted(unreachable)})

    async def _find_errors(self, issuers: Iterable[JwtIssuer]) -> list[str]:
        errors = []

        async def check(issuer: JwtIssuer) -> None:
            try:
                documents = await fetch_documents(self._oidc.request, KeySource.from_issuer(issuer))
                if not id_tokens.load_keys(documents.web_keys):
                    errors.append(f"{issuer.url}: {NO_USABLE_KEY}")
            except Unavailable as error:
                errors.append(error.message)

        async with trio.open_nursery() as nursery:
            for issuer in issuers:
                nursery.start_soon(check, issuer)
        return sorted(errors)
