"""Hold an nft table as data, write the input for nft that creates or changes it, and parse a listing of it. Pure.

``replacement`` puts a whole table in force. ``difference`` contains only what changed, so that a change of one Service
among a thousand costs as little as among ten. Either is one transaction of ``nft -f -``. Only a packet that is inside
the rules at that moment can see a part of the old and a part of the new ones.

Each rule carries a comment that is computed from its text. With it, ``parse_table`` notices that somebody has changed a
rule without having to understand how this version of nft prints it.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Mapping, Set
from typing import Literal

import msgspec

NAME = "o8"
Family = Literal["ip", "ip6", "inet"]

# The elements that the kernel has added itself, by set: clients bound to a backend, each as text for nft.
DynamicElements = Mapping[str, tuple[str, ...]]


class NftChain(msgspec.Struct, frozen=True):
    """Hold the rules of a chain. ``hook`` is the type, hook and priority of a base chain, or ""."""

    rules: tuple[str, ...] = ()
    hook: str = ""


class NftSet(msgspec.Struct, frozen=True):
    """Hold a set, or a map from keys to verdicts, which are the values of ``elements`` ("" in a set).

    ``spec`` is its type and flags. To a ``dynamic`` one, the kernel adds elements as packets come.
    """

    kind: Literal["set", "map"]
    spec: str
    elements: Mapping[str, str] = {}
    dynamic: bool = False

    @property
    def is_interval(self) -> bool:
        return "interval" in self.spec


class NftTable(msgspec.Struct, frozen=True):
    """Hold a table. ``label`` is its name within the family."""

    family: Family
    chains: Mapping[str, NftChain]
    sets: Mapping[str, NftSet]
    label: str = NAME

    @property
    def name(self) -> str:
        return f"{self.family} {self.label}"


def replacement(table: NftTable, dynamic: DynamicElements | None = None) -> str:
    """Return the input for nft that replaces whatever table of this name there is."""
    lines = [*_removal(table.name), f"table {table.name} {{"]
    for name, collection in table.sets.items():
        elements = (dynamic or {}).get(name, ()) if collection.dynamic else tuple(_elements(collection.elements))
        listed = f"elements = {{ {', '.join(elements)} }};" if elements else ""
        lines.append(f"{collection.kind} {name} {{ {collection.spec}; {listed} }}")
    for name, chain in table.chains.items():
        head = [f"{chain.hook};"] if chain.hook else []
        lines += [f"chain {name} {{", *head, *map(_stamped, chain.rules), "}"]
    return "\n".join([*lines, "}", ""])


def removal(family: Family, label: str = NAME) -> str:
    return "\n".join([*_removal(f"{family} {label}"), ""])


def difference(old: NftTable, new: NftTable) -> str | None:
    """Return the input for nft that turns ``old`` into ``new``: "" if they are equal, None if only a replacement can do
    it.

    What is referred to is added before what refers to it, and removed after it.
    """
    shared = old.sets.keys() & new.sets.keys()
    if _fixed(old, shared) != _fixed(new, shared):
        return None
    lines = [*_added(old, new), *_changed_rules(old, new)]
    for name, collection in new.sets.items():
        before = old.sets.get(name)
        if not collection.dynamic and before is not collection:
            lines += _changed_elements(new, name, before.elements if before is not None else {}, collection)
    removed = [name for name in old.chains if name not in new.chains]
    lines += [f"flush chain {new.name} {name}" for name in removed]
    lines += [f"delete chain {new.name} {name}" for name in removed]
    lines += [
        f"delete {collection.kind} {new.name} {name}" for name, collection in old.sets.items() if name not in new.sets
    ]
    return "\n".join([*lines, ""]) if lines else ""


def rule_comment(rule: str) -> str:
    """Return the comment of a rule."""
    return hashlib.blake2b(rule.encode(), digest_size=4).hexdigest()


def _stamped(rule: str) -> str:
    return f'{rule} comment "{rule_comment(rule)}"'


def _removal(name: str) -> list[str]:
    """Return the commands that delete the table. The first creates it if needed, so that the second cannot fail."""
    return [f"table {name}", f"delete table {name}"]


def _fixed(table: NftTable, shared: Set[str]) -> object:
    """Return what cannot be changed while it is in force: the hooks, and the types of sets that stay."""
    hooks = {name: chain.hook for name, chain in table.chains.items() if chain.hook}
    types = {name: table.sets[name].spec for name in shared if not table.sets[name].dynamic}
    return table.name, hooks, types


def _added(old: NftTable, new: NftTable) -> Iterator[str]:
    for name, collection in new.sets.items():
        before = old.sets.get(name)
        if before is None:
            yield f"add {collection.kind} {new.name} {name} {{ {collection.spec}; }}"
    for name in new.chains:
        if name not in old.chains:
            yield f"add chain {new.name} {name}"


def _changed_rules(old: NftTable, new: NftTable) -> Iterator[str]:
    for name, chain in new.chains.items():
        before = old.chains.get(name)
        if before is chain or before == chain:
            continue
        if before is not None:
            yield f"flush chain {new.name} {name}"
        for rule in chain.rules:
            yield f"add rule {new.name} {name} {_stamped(rule)}"


def _changed_elements(table: NftTable, name: str, before: Mapping[str, str], after: NftSet) -> Iterator[str]:
    removed = {key: value for key, value in before.items() if after.elements.get(key) != value}
    added = {key: value for key, value in after.elements.items() if before.get(key) != value}
    if after.is_interval and (removed or added):
        # New intervals may overlap with old ones, so all elements are written anew.
        yield f"flush {after.kind} {table.name} {name}"
        removed, added = {}, dict(after.elements)
    if removed:
        yield f"delete element {table.name} {name} {{ {', '.join(removed)} }}"
    if added:
        yield f"add element {table.name} {name} {{ {', '.join(_elements(added))} }}"


def _elements(elements: Mapping[str, str]) -> Iterator[str]:
    return (f"{key} : {value}" if value else key for key, value in elements.items())


# -- parsing --------------------------------------------------------------------------------------------

_BLOCK = re.compile(r"^\t(chain|set|map) (\S+) \{[^\n]*\n(.*?)^\t\}", re.MULTILINE | re.DOTALL)
_ELEMENTS = re.compile(r"elements = \{(.*?)\}", re.DOTALL)
_HOOK = re.compile(r"^\t\ttype \w+ hook", re.MULTILINE)
_RULE_END = re.compile(r"(?:comment \"(\w*)\" )?# handle \d+$", re.MULTILINE)
_CHANGED = NftChain(rules=("",))


def parse_table(text: str, desired: NftTable) -> NftTable:
    """Return the table that ``nft -n -a list table`` has printed. Parts that are as desired are taken from ``desired``;
    the others differ.

    A chain is the desired one if its rules carry the desired comments in the desired order and no other rule is among
    them.
    """
    chains: dict[str, NftChain] = {}
    collections: dict[str, NftSet] = {}
    for kind, name, body in _BLOCK.findall(text):
        if kind == "chain":
            chains[name] = _chain(body, desired.chains.get(name))
        else:
            collections[name] = _collection(kind, body, desired.sets.get(name))
    return NftTable(desired.family, chains, collections, desired.label)


def _chain(body: str, desired: NftChain | None) -> NftChain:
    """Return the chain. One that is not desired, or has another hook, can be neither kept nor repaired rule by rule."""
    hooked = bool(_HOOK.search(body))
    if desired is None or hooked != bool(desired.hook):
        return NftChain(hook="unknown" if hooked else "")
    stamps = tuple(_RULE_END.findall(body))
    if stamps == tuple(rule_comment(rule) for rule in desired.rules):
        return desired
    return NftChain(_CHANGED.rules, desired.hook)


def _collection(kind: str, body: str, desired: NftSet | None) -> NftSet:
    if desired is None or desired.kind != kind:
        return NftSet("map" if kind == "map" else "set", "unknown", dynamic=True)
    if desired.dynamic:
        return desired
    match = _ELEMENTS.search(body)
    pairs = (element.strip().partition(" : ") for element in (match[1].split(",") if match else ()))
    return NftSet(desired.kind, desired.spec, {key.strip(): value.strip() for key, _, value in pairs if key})
