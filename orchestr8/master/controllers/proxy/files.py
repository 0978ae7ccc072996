"""Collect the sections and files of one configuration, named by their content, so that equal ones are there once."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

from orchestr8.master.controllers.proxy.quoting import Unfit
from orchestr8.master.controllers.routes.model import Certificate
from orchestr8.pki import brought

CACHED = 8192  # of what is worked out for a rule: a change leaves most as they are


def digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:24]


def section_text(head: str, lines: Iterable[str]) -> str:
    return "\n  ".join((head, *lines)) + "\n"


class Files:
    """Holds ``texts`` by the names of their files, and ``sections`` of the main file by theirs."""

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

    def certificate(self, certificate: Certificate) -> str:
        return self.file("pem", (certificate.key, certificate.chain))  # OpenSSL finds the key sooner

    def authorities(self, pem: str) -> str:
        if not (readable := brought.authorities(pem)):
            raise Unfit("the authorities", "hold no certificate that can be read")
        return self.file("pem", (readable,))
