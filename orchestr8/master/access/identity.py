"""The authenticated caller of a request."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec


class IssuedLogin(msgspec.Struct, frozen=True):
    """The single sign-on provider that vouched for a user's groups, and when, in Unix time by the provider's clock."""

    issuer: str
    issued_at: int


class Identity(msgspec.Struct, frozen=True, omit_defaults=True):
    """The identity of a request's sender.

    ``groups`` includes system:authenticated once the request is authenticated. ``extra`` holds additional attributes.
    ``login`` is set if the request's credential comes from single sign-on. Revocations of the user up to the Unix time
    ``issued_after`` do not apply to the credential.
    """

    user: str
    groups: tuple[str, ...] = ()
    uid: str = ""
    extra: Mapping[str, tuple[str, ...]] = {}
    login: IssuedLogin | None = None
    issued_after: int = 0

    def with_login(self, issuer: str, issued_at: int) -> Identity:
        return msgspec.structs.replace(self, login=IssuedLogin(issuer, issued_at))
