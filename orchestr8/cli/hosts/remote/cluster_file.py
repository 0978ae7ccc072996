"""The desired hosts of a cluster, from command-line options or cluster.toml."""

from __future__ import annotations

import difflib
import ipaddress
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

from orchestr8.config import HOST_NAME
from orchestr8.errors import ConfigError
from orchestr8.util.settings_sources import read_file

# These patterns exclude anything that ssh, or a shell in its ProxyCommand, could treat as an option or as code.
_USER = r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}"
_LOGIN = re.compile(
    rf"(?:(?P<user>{_USER})@)?"
    r"(?:(?P<host>[A-Za-z0-9_][A-Za-z0-9_.-]{0,252})|\[(?P<v6>[0-9A-Fa-f:.]{2,45})\])"
    r"(?::(?P<port>[0-9]{1,5}))?"
)


@dataclass(frozen=True, slots=True)
class Login:
    """An SSH destination. If ``user`` or ``port`` is unset, ssh's own configuration applies."""

    host: str
    user: str = ""
    port: int = 0

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return (f"{self.user}@" if self.user else "") + host + (f":{self.port}" if self.port else "")


@dataclass(frozen=True, slots=True)
class WantedHost:
    """A host and its desired roles. An empty ``name`` or ``address`` is detected on the host."""

    login: Login
    roles: tuple[str, ...] = ()
    name: str = ""
    address: str = ""


class SshSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The default SSH user, and the files for ssh's -i and -F."""

    user: str = ""
    key: str = ""
    config: str = ""


class HostSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    name: str = ""
    address: str = ""


class ClusterFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    masters: tuple[str, ...] = ()
    workers: tuple[str, ...] = ()
    ssh: SshSection = SshSection()
    hosts: dict[str, HostSection] = {}


def read(path: Path) -> ClusterFile:
    """Read a cluster file, resolving paths relative to it. Raises ConfigError and OSError."""
    sections = read_file(path)
    try:
        described = msgspec.convert(sections, ClusterFile)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{path}: {_explain_error(str(error))}") from error
    files: dict[str, Any] = {
        field: str(path.parent / Path(text).expanduser())
        for field in ("key", "config")
        if (text := getattr(described.ssh, field))
    }
    return msgspec.structs.replace(described, ssh=msgspec.structs.replace(described.ssh, **files))


def _explain_error(error: str) -> str:
    unknown = re.search(r"unknown field `(.*?)`", error)
    if unknown is None:
        return f'{error}; for example: masters = ["m1", "m2", "m3"]'
    section = HostSection if "$.hosts" in error else SshSection if "$.ssh" in error else ClusterFile
    known = section.__struct_fields__
    similar = difflib.get_close_matches(unknown[1].lower(), known, n=1)
    return f"{error}; " + (f"did you mean {similar[0]}?" if similar else f"valid fields: {', '.join(known)}")


def parse_login(text: str, default_user: str = "") -> Login:
    """Parse ``[USER@]HOST[:PORT]``. Raises ConfigError."""
    if default_user and not re.fullmatch(_USER, default_user):
        raise ConfigError(f"{default_user!r} is not a valid SSH user name")
    match = _LOGIN.fullmatch(text.strip())
    if match is None or not 0 < int(match["port"] or 22) < 65536:
        raise ConfigError(
            f"{text!r} is not a valid host: expected [USER@]HOST[:PORT], with an IPv6 address in brackets"
        )
    return Login(match["host"] or match["v6"], match["user"] or default_user, int(match["port"] or 0))


def wanted_hosts(described: ClusterFile) -> list[WantedHost]:
    """Return the hosts, masters first. A host in both lists has both roles. Raises ConfigError."""
    roles: dict[Login, list[str]] = {}
    for role, listed in (("master", described.masters), ("worker", described.workers)):
        for text in listed:
            host_roles = roles.setdefault(parse_login(text, described.ssh.user), [])
            if role in host_roles:
                raise ConfigError(f"{text} is listed twice among the {role}s")
            host_roles.append(role)
    details = _details(described.hosts, list(roles), described.ssh.user)
    return [
        WantedHost(login, tuple(host_roles), details[login].name.lower(), details[login].address)
        for login, host_roles in roles.items()
    ]


def _details(sections: Mapping[str, HostSection], logins: Sequence[Login], user: str) -> dict[Login, HostSection]:
    details = dict.fromkeys(logins, HostSection())
    for text, section in sections.items():
        matches = [login for login in logins if login == parse_login(text, user) or login.host == text]
        if len(matches) != 1:
            raise ConfigError(f"[hosts.{text}] must match exactly one entry in masters or workers")
        if section.name and not HOST_NAME.fullmatch(section.name.lower()):
            raise ConfigError(f"hosts.{text}.name is {section.name!r}: use letters, digits and '-'")
        try:
            ipaddress.ip_address(section.address or "::")
        except ValueError as error:
            raise ConfigError(f"hosts.{text}.address is {section.address!r}: expected an IP address") from error
        details[matches[0]] = section
    return details
