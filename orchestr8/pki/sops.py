"""Decrypt documents that SOPS has encrypted for an age recipient.

Each value is authenticated together with its path. The MAC of the whole document is not checked, as in Flux: anyone who
has the public key can create a valid one, and repositories rely on editing the unencrypted fields.

Source: the SOPS documentation, "Encryption protocol".
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable
from functools import partial
from typing import Any

import pyrage  # type: ignore[import-untyped]
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

_VALUE = re.compile(r"ENC\[AES256_GCM,data:([^,]*),iv:([^,]+),tag:([^,]+),type:(\w+)\]")
DecryptValue = Callable[[Any, str], Any]  # (value, its path as "a:b:") -> the value in plain text


class SopsError(Exception):
    """A key is invalid, or a document cannot be decrypted. The message contains no secret."""


class Decryptor:
    """Decrypts with the keys of an age key file. ``plaintexts`` collects the values that it has decrypted."""

    def __init__(self, key_file: str) -> None:
        lines = (line.strip() for line in key_file.splitlines())
        try:
            self._identities = [pyrage.x25519.Identity.from_str(each) for each in lines if each and each[0] != "#"]
        except pyrage.IdentityError as error:
            raise SopsError("the age key is invalid: expected AGE-SECRET-KEY-1..., from age-keygen") from error
        self.plaintexts: set[str] = set()

    def decrypt(self, document: dict[str, Any]) -> dict[str, Any]:
        """Return the document in plain text, without its ``sops`` field."""
        decrypt = self.open(document["sops"])
        return {name: _walk(item, f"{name}:", decrypt) for name, item in document.items() if name != "sops"}

    def open(self, metadata: dict[str, Any]) -> DecryptValue:
        """Return the function that decrypts the values of the document with this ``sops`` field."""
        recipients = metadata.get("age")
        for each in recipients if isinstance(recipients, list) else ():
            try:
                return partial(self._decrypt_value, AESGCM(pyrage.decrypt(each["enc"].encode(), self._identities)))
            except (pyrage.DecryptError, AttributeError, KeyError, TypeError, ValueError):
                continue
        raise SopsError("none of the source's age keys is among its recipients")

    def _decrypt_value(self, cipher: AESGCM, value: Any, path: str) -> Any:
        if not isinstance(value, str) or (match := _VALUE.fullmatch(value)) is None:
            return value
        try:
            data, nonce, tag = (base64.b64decode(each) for each in match.groups()[:3])
            text = cipher.decrypt(nonce, data + tag, path.encode()).decode(errors="surrogateescape")
            self.plaintexts.add(text)
            if match[4] == "bool":
                return text.lower() == "true"
            return int(text) if match[4] == "int" else float(text) if match[4] == "float" else text
        except (InvalidTag, ValueError) as error:
            field = path.removesuffix(":").replace(":", ".")[:200]
            raise SopsError(f"{field} was changed or moved after it was encrypted") from error


def _walk(value: Any, path: str, decrypt: DecryptValue) -> Any:
    if isinstance(value, dict):
        return {name: _walk(item, f"{path}{name}:", decrypt) for name, item in value.items()}
    if isinstance(value, list):  # SOPS stores a comment in a list as an item
        return [_walk(item, path, decrypt) for item in value if not is_comment(item)]
    return decrypt(value, path)


def is_comment(value: Any) -> bool:
    return isinstance(value, str) and value.endswith(",type:comment]")


def is_encrypted(document: Any) -> bool:
    return isinstance(document, dict) and isinstance(document.get("sops"), dict) and "mac" in document["sops"]
