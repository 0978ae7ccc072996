"""Decrypt the SOPS files of a commit: manifests, Helm values and the inputs of Kustomize's generators."""

from __future__ import annotations

import base64
import contextlib
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from orchestr8 import limits
from orchestr8.manifests import manifest_text, yaml_values
from orchestr8.manifests.manifest_text import SUFFIXES, Manifest, ManifestError
from orchestr8.master.sources.render import sops_formats
from orchestr8.master.sources.render.messages import RenderError
from orchestr8.pki.sops import Decryptor, SopsError, is_encrypted
from orchestr8.util.trees import list_tree

_MARKER = "ENC[AES256_GCM,data:"
_VALUE = re.compile(r"ENC\[AES256_GCM,data:[\w+/=]*,iv:[\w+/=]{16,},tag:[\w+/=]{24},type:")
_MERGE_KEY = re.compile(rb"^[ -]*(?:!!merge )?<<:", re.MULTILINE)
_FILE_BYTES = 4 * limits.MIB
_SEPARATOR = re.compile(rb"^---[ \t]*\r?$", re.MULTILINE)
_DOTENV_KEY = re.compile(r"sops_age__list_\d+__map_enc")
_SHORTEST_REDACTED = 4
_UNDECRYPTABLE = (SopsError, ManifestError, UnicodeError, yaml.YAMLError)


class Decryption:
    """Decrypts with a source's age keys, of which there may be none. Raises RenderError for an invalid key."""

    def __init__(self, age_keys: str) -> None:
        self._has_keys = bool(age_keys)
        try:
            self._decryptor = Decryptor(age_keys)
        except SopsError as error:
            raise RenderError(str(error), "orchestr8 source add --help  # shows how to create the Secret") from error

    @property
    def was_used(self) -> bool:
        return bool(self._decryptor.plaintexts)

    def decrypt_object(self, manifest: Manifest) -> tuple[dict[str, Any], str]:
        """Return the object in plain text, and the reason if any of it is still encrypted."""
        document = manifest.document
        if is_encrypted(document) and self._has_keys:
            try:
                document = self._decryptor.decrypt(document)
            except SopsError as error:
                return document, f"cannot be decrypted with SOPS: {error}"
        if not is_encrypted(document) and not _has_ciphertext(document):
            return document, ""
        if self._has_keys:
            return document, "contains a value from a SOPS file that cannot be decrypted with the source's age keys"
        return document, "is encrypted with SOPS: add the source again with --replace and --decryption-secret"

    def decrypt_merges(self, text: bytes, path: str) -> bytes:
        """Decrypt a manifest file if it has merge keys, because parsing would move the values that they merge."""
        if self._has_keys and _MARKER.encode() in text and _MERGE_KEY.search(text):
            with contextlib.suppress(*_UNDECRYPTABLE):  # decrypt_object reports it
                return self._decrypt_file(text, Path(path))
        return text

    def decrypt_files(self, directory: Path) -> None:
        """Decrypt files in place. A file that cannot be decrypted is kept, since it may be for another cluster."""
        for path in list_tree(directory) if self._has_keys else ():
            if path.is_symlink() or not path.is_file() or path.stat().st_size > _FILE_BYTES:
                continue
            if _MARKER.encode() in (text := path.read_bytes()):
                with contextlib.suppress(*_UNDECRYPTABLE):
                    path.write_bytes(self._decrypt_file(text, path))

    def redact(self, message: str) -> str:
        """Keep verbatim values out of terminals and logs. Access control does not rely on this (sealed_errors.py)."""
        parts = {part for text in self._decryptor.plaintexts for part in (text, *text.splitlines())}
        for part in sorted(parts, key=len, reverse=True):
            if len(part) >= _SHORTEST_REDACTED:
                message = message.replace(part, "***")
        return message

    def _decrypt_file(self, text: bytes, path: Path) -> bytes:
        if re.search(rb"^sops_mac=", text, re.MULTILINE):
            return self._decrypt_dotenv(text.decode())
        if re.search(rb"^\[sops\]\r?$", text, re.MULTILINE):
            plain_text = sops_formats.decrypt_ini(text.decode(errors="surrogateescape"), self._decryptor)
            return plain_text.encode(errors="surrogateescape")
        parts = [part for part in _SEPARATOR.split(text) if part.strip()]
        documents = [manifest_text.value(part, path.name) for part in parts]
        if not all(map(is_encrypted, documents)):
            return text
        if _MERGE_KEY.search(text):
            pairs = zip(parts, documents, strict=True)
            return "---\n".join(
                sops_formats.decrypt_yaml(part, each["sops"], self._decryptor) for part, each in pairs
            ).encode()
        plain = [self._decryptor.decrypt(each) for each in documents]
        if path.suffix not in SUFFIXES and list(plain[0]) == ["data"]:  # SOPS wraps a file of any other format
            return str(plain[0]["data"]).encode(errors="surrogateescape")
        if path.suffix == ".json":
            return json.dumps(plain[0], indent="\t", ensure_ascii=False).encode()
        return "---\n".join(map(yaml_values.dump, plain)).encode()

    def _decrypt_dotenv(self, text: str) -> bytes:
        pairs = dict(line.partition("=")[::2] for line in text.splitlines() if "=" in line and line[0] != "#")
        keys = [{"enc": value.replace("\\n", "\n")} for name, value in pairs.items() if _DOTENV_KEY.fullmatch(name)]
        values = {name: value for name, value in pairs.items() if not name.startswith("sops_")}
        plain = self._decryptor.decrypt({**values, "sops": {"age": keys}})
        return "".join(f"{name}={value}".replace("\n", "\\n") + "\n" for name, value in plain.items()).encode()


def _has_ciphertext(document: dict[str, Any]) -> bool:
    """Return whether a generator or a chart copied an encrypted value or file into the object."""
    data = document.get("data" if document.get("kind") == "Secret" else "binaryData")
    if isinstance(data, dict):
        for value in data.values():
            with contextlib.suppress(TypeError, ValueError):
                if _MARKER.encode() in base64.b64decode(value):
                    return True
    return any(each.startswith(_MARKER) or _VALUE.search(each) for each in _strings(document))


def _strings(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _strings(item)
