"""Decrypt the SOPS files whose layout a dictionary cannot hold: INI, and YAML with merge keys. Raises SopsError."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import yaml

from orchestr8.pki.sops import Decryptor, DecryptValue, is_comment

# SOPS writes one form of INI, whatever the original looked like.
_INI_ENTRY = re.compile(
    r"""\[(?P<section>.*)\]$|[;#] ?(?P<comment>.*)"""
    r"""|(?P<start>(?P<key>"{3}.+?"{3}|`.+?`|[^=\n]+?) *= ?)(?P<value>"{3}(?s:.*?)"{3}$|.*)|^$""",
    re.MULTILINE,
)
_INI_AGE_KEY = re.compile(r"age__list_\d+__map_enc")


def decrypt_ini(text: str, decryptor: Decryptor) -> str:
    """Return what ``sops --decrypt`` prints."""
    entries = list(_with_sections(list(_INI_ENTRY.finditer(text.replace("\r\n", "\n")))))
    metadata = (each for section, each in entries if section == "sops" and _INI_AGE_KEY.fullmatch(each["key"] or ""))
    decrypt = decryptor.open({"age": [{"enc": each["value"].strip('"').replace("\\n", "\n")} for each in metadata]})
    lines = []
    for section, entry in entries:
        if section == "sops":
            continue
        if entry["key"] and (value := decrypt(entry["value"], f"{section}:{_ini_key(entry)}:")) != entry["value"]:
            lines.append(entry["start"] + _ini_value(str(value)))
        elif is_comment(entry["comment"]):
            for line in decrypt(entry["comment"], f"{section}:").split("\n"):
                lines.append(f"{line[0]} {line[1:].strip()}" if line.startswith(("#", ";")) else f"; {line.strip()}")
        else:
            lines.append(entry[0])
    return "\n".join(lines).rstrip("\n") + "\n"


def _with_sections(entries: list[re.Match[str]]) -> Iterator[tuple[str, re.Match[str]]]:
    """Yield each entry with the name of its section. A comment belongs to the entry below it."""
    section, comments = "DEFAULT", []
    for entry in entries:
        comments.append(entry)
        if entry["comment"] is None:
            section = entry["section"] or section
            yield from ((section, each) for each in comments)
            comments = []


def _ini_key(entry: re.Match[str]) -> str:
    return re.sub(r'^(`|""")(.*)\1$', r"\2", entry["key"])


def _ini_value(value: str) -> str:
    if "\n" in value or "`" in value:
        return f'"""{value}"""'
    if "#" in value or ";" in value:
        return f"`{value}`"
    return value if value == value.strip() else f'"{value}"'


def decrypt_yaml(text: bytes, metadata: dict[str, Any], decryptor: Decryptor) -> str:
    """Decrypt one document, and keep its merge keys. SOPS counts ``<<`` as a part of each value's path."""
    root = yaml.compose(text, Loader=yaml.CSafeLoader)
    assert root is not None
    root.value = [(key, item) for key, item in root.value if key.value != "sops"]
    plain = _decrypt_node(root, "", decryptor.open(metadata))
    return str(yaml.serialize(plain, Dumper=yaml.SafeDumper, allow_unicode=True, width=1 << 30))


def _decrypt_node(node: yaml.Node, path: str, decrypt: DecryptValue) -> yaml.Node:
    if isinstance(node, yaml.MappingNode):
        pairs = [(key, _decrypt_node(item, f"{path}{key.value}:", decrypt)) for key, item in node.value]
        return yaml.MappingNode(node.tag, pairs)
    if isinstance(node, yaml.SequenceNode):
        items = (each for each in node.value if not is_comment(each.value))
        return yaml.SequenceNode(node.tag, [_decrypt_node(each, path, decrypt) for each in items])
    if (plain := decrypt(node.value, path)) == node.value:
        return node
    # Parsers disagree about which strings need quotes.
    return yaml.representer.SafeRepresenter(default_style='"' if isinstance(plain, str) else None).represent_data(plain)
