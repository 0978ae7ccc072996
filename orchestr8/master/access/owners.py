"""The stored user in whose name work continues without a credential: a git source, or a channel's crash logs. Pure."""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.master.access.identity import Identity, IssuedLogin
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.pki.bearer_tokens import account_named
from orchestr8.pki.revocations import Revocations
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds


class Owner(msgspec.Struct, frozen=True, rename="camel"):
    """The user who requested the work, and when. This is stored, so add fields but never change them.

    ``login`` is the single sign-on that the groups come from. Earlier releases did not record it, so ``is_login_known``
    is false in their records, and a login of a user with the same name is then assumed to be the owner's.
    """

    user: str
    groups: tuple[str, ...]
    uid: str
    since: dt.datetime
    login: IssuedLogin | None = None
    is_login_known: bool = False

    @property
    def identity(self) -> Identity:
        return Identity(self.user, self.groups, self.uid, issued_after=int(self.since.timestamp()) - 1)

    def active_identity(self, view: View, revoked: Revocations) -> Identity | None:
        has_access = not (self.has_lost_access(view, revoked) or self.removed_provider(view))
        return msgspec.structs.replace(self.identity, login=self.login) if has_access else None

    def has_lost_access(self, view: View, revoked: Revocations) -> bool:
        """Return whether the user was revoked or the service account was deleted.

        Revocations expire, so the caller must store a true result.
        """
        if (named := account_named(self.user)) is None:
            return revoked.get(self.user, 0) >= self.since.timestamp()
        account = view.stored("ServiceAccount", *named)
        return account is None or self.uid not in ("", account.obj.metadata.uid)

    def removed_provider(self, view: View) -> str:
        """Return the URL of the owner's single sign-on provider if it is no longer configured, or ""."""
        providers = cluster_settings(view).spec.authentication.jwt
        if self.login is None or any(each.issuer.url == self.login.issuer for each in providers):
            return ""
        return self.login.issuer


def new_owner(caller: Identity, view: View, now: dt.datetime) -> Owner:
    uid = account_uid(caller, view)
    return Owner(caller.user, caller.groups, uid, to_seconds(now), caller.login, is_login_known=True)


def account_uid(caller: Identity, view: View) -> str:
    """Return the caller's UID. --as supplies the name of a service account, but not its UID."""
    named = account_named(caller.user)
    account = view.stored("ServiceAccount", *named) if named else None
    return caller.uid or (account.obj.metadata.uid if account is not None else "")
