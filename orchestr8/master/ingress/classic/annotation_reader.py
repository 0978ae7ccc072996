"""Read typed values from the annotations of an Ingress, and collect the errors. Pure."""

from __future__ import annotations

import re

from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.network.ingress import Ingress
from orchestr8.master.ingress.classic import guards
from orchestr8.store.view import View

PREFIX = guards.NGINX_PREFIX
_UNITS = {"": 1, "k": 2**10, "m": 2**20, "g": 2**30}


class AnnotationReader:
    """Reader for the annotations of one Ingress, by their short ingress-nginx name.

    ``closed`` explains why the Ingress must not be served, and ``closes_host`` extends that to its whole hosts.
    """

    def __init__(self, view: View, ingress: Ingress) -> None:
        self._view = view
        self.namespace, self.name = ingress.metadata.namespace, ingress.metadata.name
        self.unread: dict[str, str] = {}
        self.ignored: list[str] = []
        self.closed, self.closes_host = "", False
        self._keys: dict[str, str] = {}
        for key, text in sorted(ingress.metadata.annotations.items()):
            name = key.removeprefix(PREFIX) if key.startswith(PREFIX) else guards.nginx_equivalent(key)
            if not name and (guards.is_for_a_controller(key) or guards.is_unknown_restriction(key, text)):
                name = key if "/" in key else f"/{key}"  # a key without a prefix is not a short name
            if name in self.unread and self.unread[name].strip() != text.strip():
                self.close(name, f"{key} has a different value")
            elif name:
                self.unread[name], self._keys[name] = text, key

    def ignore(self, name: str, reason: str) -> None:
        self.ignored.append(f"annotation {self._key(name)} has no effect: {reason}")

    def close(self, name: str, reason: str) -> None:
        self.closed = self.closed or guards.closed_message(self._key(name), reason)

    def report_unread(self) -> None:
        """Fail closed for each remaining annotation that may restrict access, and report the others as ignored."""
        for name, text in self.unread.items():
            if reason := guards.restriction(self._key(name), text):
                self.close(name, reason)
                self.closes_host |= guards.applies_to_host(self._key(name))
            else:
                self.ignore(name, "the proxy has no equivalent" if "/" not in name else "it is for another controller")

    def _key(self, name: str) -> str:
        return self._keys.get(name, PREFIX + name)

    def discard(self, *prefixes: str) -> None:
        """Silently discard the annotations of a disabled feature, as nginx does."""
        self.unread = {name: text for name, text in self.unread.items() if not name.startswith(prefixes)}

    def text(self, name: str, default: str = "") -> str:
        return self.unread.pop(name, "").strip() or default

    def items(self, name: str, default: str = "") -> tuple[str, ...]:
        return tuple(filter(None, (each.strip() for each in self.text(name, default).split(","))))

    def choice(self, name: str, *choices: str) -> str:
        text = self.text(name)
        chosen = text and next((each for each in choices if each.lower() == text.lower()), "")
        if text and not chosen:
            self.ignore(name, f"it must be {' or '.join(choices)}")
        return chosen

    def flag(self, name: str, *, default: bool = False) -> bool:
        return {"true": True, "false": False, "": default}[self.choice(name, "true", "false")]

    def number(self, name: str, unit: str = "") -> int | None:
        text = self.text(name).removesuffix(unit)
        if re.fullmatch("[0-9]{1,8}", text):
            return int(text)
        if text:
            self.ignore(name, "it must be an integer of at most 8 digits")
        return None

    def size(self, name: str) -> int | None:
        text = self.text(name)
        if found := re.fullmatch("([0-9]{1,15})([kmg]?)", text.lower()):
            return min(int(found[1]) * _UNITS[found[2]], 2**62)
        if text:
            self.ignore(name, "it must be a size such as 8m")
        return None

    def config_map(self, name: str) -> dict[str, str]:
        """Return the data of the ConfigMap that an optional annotation names. If it is missing, fail closed."""
        if not (text := self.text(name)):
            return {}
        namespace, _, map_name = text.rpartition("/")
        found = self._view.get(ConfigMap, self.namespace, map_name) if namespace in ("", self.namespace) else None
        if found is None:
            self.close(name, f"it must name a ConfigMap that exists in the namespace {self.namespace}")
        return found.data if found is not None else {}

    def secret(self, name: str) -> dict[str, bytes]:
        """Return the data of the Secret that the annotation names. If there is none, the Ingress fails closed."""
        namespace, _, secret_name = self.text(name).rpartition("/")
        secret = self._view.get(Secret, self.namespace, secret_name) if namespace in ("", self.namespace) else None
        if secret is None:
            self.close(name, f"it must name a Secret that exists in the namespace {self.namespace}")
        return secret.data if secret is not None else {}
