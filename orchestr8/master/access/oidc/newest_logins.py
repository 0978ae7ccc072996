"""Remember the groups in each user's newest ID token, for work that continues in the user's name without a token."""

from __future__ import annotations

from typing import NamedTuple

from orchestr8.master.access.identity import IssuedLogin
from orchestr8.master.access.oidc.claims import OidcUser
from orchestr8.util.wakeup import Wakeup

_USERS_KEPT = 4_096  # a login is needed only until its groups are stored, which normally takes milliseconds


class SeenGroups(NamedTuple):
    login: IssuedLogin
    groups: tuple[str, ...]


class NewestLogins:
    """The logins that one master has accepted since it started. ``changed`` is set for each newer one."""

    def __init__(self) -> None:
        self.changed = Wakeup()
        self._users: dict[str, dict[str, SeenGroups]] = {}  # by user name and issuer, least recently changed first

    def add(self, user: OidcUser) -> None:
        name, groups = user.identity.user, user.identity.groups
        if (known := self._users.get(name, {}).get(user.issuer)) is not None:
            if user.issued_at < known.login.issued_at:
                return
            if user.issued_at == known.login.issued_at:  # either token may be the newer one
                if groups == known.groups or set(groups).issuperset(known.groups):
                    return
                groups = tuple(each for each in known.groups if each in groups)
        seen = SeenGroups(IssuedLogin(user.issuer, user.issued_at), groups)
        self._users[name] = self._users.pop(name, {}) | {user.issuer: seen}
        if len(self._users) > _USERS_KEPT:
            del self._users[next(iter(self._users))]
        self.changed.set()

    def find(self, name: str) -> list[SeenGroups]:
        """Return the user's newest login at each provider."""
        return list(self._users.get(name, {}).values())
