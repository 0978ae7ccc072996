"""Collect the sections and files of one configuration. They are named by content hash, which deduplicates them."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from functools import cache
from pathlib import Path

from orchestr8.master.ingress.proxy.quoting import InvalidProxyValue
from orchestr8.master.ingress.routes.model import Certificate
from orchestr8.pki import user_certificates


def digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:24]


def section_text(head: str, lines: Iterable[str]) -> str:
    return "\n  ".join((head, *lines)) + "\n"


@cache
def script_text(name: str) -> str:
    return Path(__file__).with_name(name).read_text()


class Files:
    """The auxiliary files (``texts``) and main-file ``sections`` of a configuration, by name."""

    def __init__(self) -> None:
        self.texts: dict[str, str] = {}
        self.sections: dict[str, str] = {}

    def section(self, kind: str, lines: list[str]) -> str:
        name = digest("\n".join((kind, *lines)))
        self.sections[name] = section_text(f"{kind} {name}", lines)
        return name

    def update(self, other: Files) -> None:
        self.texts |= other.texts
        self.sections |= other.sections

    def file(self, suffix: str, lines: Iterable[str]) -> str:
        text = "".join(f"{line}\n" for line in lines)
        name = f"{digest(text)}.{suffix}"
        self.texts[name] = text
        return name

    def load_script(self, name: str) -> None:
        """Make HAProxy load one of this package's Lua scripts."""
        self.file("lua", [script_text(name)])

    def certificate(self, certificate: Certificate) -> str:
        return self.file("pem", (certificate.key, certificate.chain))  # OpenSSL loads it faster with the key first

    def authorities(self, pem: str) -> str:
        if not (readable := user_certificates.authorities(pem)):
            raise InvalidProxyValue("the CA bundle", "contains no readable certificate")
        return self.file("pem", (readable,))
