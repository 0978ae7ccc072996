"""The stored user in whose name work continues without a credential: a git source, updates or crash logs. Pure."""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.master.access import trust_record
from orchestr8.master.access.identity import Identity, IssuedLogin
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.pki.bearer_tokens import account_named
from orchestr8.pki.revocations import Revocations
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds

LOGIN_LIFETIME = dt.timedelta(days=30)  # a provider does not tell the cluster that it has disabled a user
LOG_IN_AGAIN = "orchestr8 login --help  # the owner logs in, or another user repeats the command that set this up"


class Owner(msgspec.Struct, frozen=True, rename="camel"):
    """The user who requested the work, and when. This is stored, so add fields but never change them.

    ``login`` is the single sign-on that the groups come from. Earlier releases did not record it, so ``is_login_known``
    is false in their records, and a login of a user with the same name is then assumed to be the owner's.
    ``renewed_at`` is when that login was last seen in use. The masters add it to the records of earlier releases.
    """

    user: str
    groups: tuple[str, ...]
    uid: str
    since: dt.datetime
    login: IssuedLogin | None = None
    is_login_known: bool = False
    renewed_at: dt.datetime | None = None

    @property
    def identity(self) -> Identity:
        return Identity(self.user, self.groups, self.uid, issued_after=int(self.since.timestamp()) - 1)

    @property
    def login_expiry(self) -> dt.datetime | None:
        return self.renewed_at + LOGIN_LIFETIME if self.login and self.renewed_at else None

    def is_login_expired(self, now: dt.datetime) -> bool:
        """Return whether the owner's work must pause until the next login."""
        return self.login_expiry is not None and now >= self.login_expiry

    def describe_expired_login(self) -> str:
        return f"{self.user} has not used single sign-on for {LOGIN_LIFETIME.days} days"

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

    def is_same_user(self, user: str, view: View) -> bool:
        """After a revocation, the name may belong to someone else."""
        return user == self.user and not self.has_lost_access(view, trust_record.read(view).revoked)

    def removed_provider(self, view: View) -> str:
        """Return the URL of the owner's single sign-on provider if it is no longer configured, or ""."""
        providers = cluster_settings(view).spec.authentication.jwt
        if self.login is None or any(each.issuer.url == self.login.issuer for each in providers):
            return ""
        return self.login.issuer


def new_owner(caller: Identity, view: View, now: dt.datetime) -> Owner:
    uid, now = account_uid(caller, view), to_seconds(now)
    renewed_at = now if caller.login else None
    return Owner(caller.user, caller.groups, uid, now, caller.login, is_login_known=True, renewed_at=renewed_at)


def account_uid(caller: Identity, view: View) -> str:
    """Return the caller's UID. --as supplies the name of a service account, but not its UID."""
    named = account_named(caller.user)
    account = view.stored("ServiceAccount", *named) if named else None
    return caller.uid or (account.obj.metadata.uid if account is not None else "")
