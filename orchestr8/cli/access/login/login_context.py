"""Adds the context of a login to the user's kubeconfig.

A login has its own cluster, user and context entries, all with one name. It never shares the cluster entry of a
certificate's context, which must keep working unchanged in an emergency.
"""

from __future__ import annotations

import base64
import itertools
import shlex
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import yaml

from orchestr8.cli.output import suggested_commands
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.transport.token_cache import TokenCache
from orchestr8.client.access import EXTENSION, Access, read_kubeconfig
from orchestr8.client.exec_plugin import V1BETA1
from orchestr8.errors import ConfigError
from orchestr8.pki import files, kubeconfig_file
from orchestr8.util import text_files

_ENTRY_TYPES = ("cluster", "user", "context")
_TRUST_FIELDS = ("certificate-authority", "certificate-authority-data", "insecure-skip-tls-verify")


class LoginContexts:
    """The current contents of the user's kubeconfigs. ``path`` is the file that kubectl would write to."""

    def __init__(self, paths: Sequence[Path]) -> None:
        self.path = next((each for each in paths if each.exists()), paths[-1]).resolve()
        if self.path.exists() and not self.path.is_file():
            raise ConfigError(f"{self.path} is not a regular file: specify a kubeconfig with --kubeconfig")
        self.current = ""
        self._entries: dict[tuple[str, str], dict[str, Any]] = {}  # by type and name
        for path in paths:
            if path.is_file() and path.read_bytes().strip():
                self._read_entries(path)

    def _read_entries(self, path: Path) -> None:
        document = read_kubeconfig(path)
        self.current = self.current or str(document.get("current-context") or "")
        try:
            for entry_type in _ENTRY_TYPES:
                for entry in document.get(f"{entry_type}s") or ():
                    self._entries.setdefault((entry_type, str(entry["name"])), dict(entry.get(entry_type) or {}))
        except (KeyError, TypeError, ValueError) as error:
            raise ConfigError(f"{path} is not a kubeconfig: it was not changed") from error
        if document.get("kind", "Config") != "Config":
            raise ConfigError(f"{path} is not a kubeconfig: it was not changed")

    def choose_name(self, server: str, requested: str | None, user: str = "") -> str:
        """Return the name of the user's earlier login to this server, or an unused name. Raises Failure."""
        taken = dict.fromkeys(name for _, name in self._entries)
        users = {name: login.user for name in taken if (login := self._login_of(name)) and login.server == server}
        if requested and requested in taken and requested not in users:
            raise Failure(
                f"your kubeconfig already uses the name {requested} for something other than a login to {server}",
                "choose another name with --context",
                exit_code=4,
            )
        host = urlsplit(server).hostname or ""
        earlier = (name for name in (self.current, *users) if users.get(name) == user)
        numbered = (f"{host}-{number}" if number > 1 else host for number in itertools.count(1))
        return requested or next(earlier, "") or next(name for name in numbered if name not in taken)

    def _login_of(self, name: str) -> TokenCache | None:
        """Return the login that wrote the entries with this name, unless the user has since repurposed them."""
        plugin, context = self._entry("user", name).get("exec"), self._entry("context", name)
        login = TokenCache.from_arguments(plugin.get("args")) if isinstance(plugin, dict) else None
        if login is None or self._entry("cluster", name).get("server", login.server) != login.server:
            return None
        return login if context.get("cluster", name) == context.get("user", name) == name else None

    def _entry(self, entry_type: str, name: str) -> dict[str, Any]:
        return self._entries.get((entry_type, name), {})

    def write(self, name: str, access: Access, login: TokenCache, namespace: str | None) -> None:
        """Write the entries and make the context current. Fields that the user has added to them are kept."""
        context = {"cluster": name, "user": name, **({"namespace": namespace} if namespace else {})}
        document = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": name, "cluster": _cluster_entry(self._entry("cluster", name), access)}],
            "users": [{"name": name, "user": {**self._entry("user", name), "exec": _exec_entry(login)}}],
            "contexts": [{"name": name, "context": {**self._entry("context", name), **context}}],
            "current-context": name,
        }
        exists = self.path.exists()
        text = text_files.decode(self.path.read_bytes()) if exists else ""
        result = kubeconfig_file.merged(text, document) if text.strip() else yaml.safe_dump(document, sort_keys=False)
        if result is None:
            raise ConfigError(f"{self.path} cannot be edited safely: specify a new file with --kubeconfig")
        if result != text:
            files.write_private(self.path, result.encode(), self.path.stat().st_mode & 0o7777 if exists else 0o600)


def _cluster_entry(existing: dict[str, Any], access: Access) -> dict[str, Any]:
    entry: dict[str, Any] = {"server": access.servers[0]}
    if access.ca_pem:
        entry["certificate-authority-data"] = base64.b64encode(access.ca_pem).decode()
    extensions = existing.get("extensions") or ()
    others = [each for each in extensions if not isinstance(each, dict) or each.get("name") != EXTENSION]
    entry["extensions"] = [{"name": EXTENSION, "extension": {"servers": list(access.servers)}}, *others]
    return entry | {key: value for key, value in existing.items() if key not in (*entry, *_TRUST_FIELDS)}


def _exec_entry(login: TokenCache) -> dict[str, Any]:
    command, *arguments = shlex.split(suggested_commands.program())
    found = shutil.which(command)
    return {
        "apiVersion": V1BETA1,  # every kubectl accepts it; Debian 12's does not know v1
        "command": str(Path(found).absolute()) if found else command,  # graphical clients may have another PATH
        "args": [*arguments, *login.arguments],
        "installHint": f"Install orchestr8 and {login.login_hint}",
        "interactiveMode": "Never",
    }
