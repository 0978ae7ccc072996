"""Models an nft table, generates the nft input that creates or updates it, and parses its listing. Pure.

``replacement`` replaces a whole table. ``difference`` contains only the changes, so updating one Service costs the same
among a thousand as among ten. Each is a single ``nft -f -`` transaction. Only a packet that is traversing the rules at
that moment can see a mix of old and new.

Each rule has a comment with a hash of its text. ``parse_table`` uses it to detect modified rules without depending on
how this version of nft prints them.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Mapping, Set
from typing import Literal

import msgspec

NAME = "o8"
Family = Literal["ip", "ip6", "inet"]

# The elements that the kernel added to each set (session affinity entries), in nft syntax.
DynamicElements = Mapping[str, tuple[str, ...]]


class NftChain(msgspec.Struct, frozen=True):
    """The rules of a chain. ``hook`` is the type, hook and priority of a base chain, or ""."""

    rules: tuple[str, ...] = ()
    hook: str = ""


class NftSet(msgspec.Struct, frozen=True):
    """A set or a verdict map. The values of ``elements`` are the verdicts, or "" in a set.

    ``spec`` is its type and flags. The kernel adds elements to a ``dynamic`` set as packets arrive.
    """

    kind: Literal["set", "map"]
    spec: str
    elements: Mapping[str, str] = {}
    dynamic: bool = False

    @property
    def is_interval(self) -> bool:
        return "interval" in self.spec


class NftTable(msgspec.Struct, frozen=True):
    """An nft table. ``label`` is its name within the family."""

    family: Family
    chains: Mapping[str, NftChain]
    sets: Mapping[str, NftSet]
    label: str = NAME

    @property
    def name(self) -> str:
        return f"{self.family} {self.label}"


def replacement(table: NftTable, dynamic: DynamicElements | None = None) -> str:
    """Return the nft input that replaces any existing table of this name."""
    lines = [*_removal(table.name), f"table {table.name} {{"]
    for name, collection in table.sets.items():
        elements = (dynamic or {}).get(name, ()) if collection.dynamic else tuple(_elements(collection.elements))
        listed = f"elements = {{ {', '.join(elements)} }};" if elements else ""
        lines.append(f"{collection.kind} {name} {{ {collection.spec}; {listed} }}")
    for name, chain in table.chains.items():
        head = [f"{chain.hook};"] if chain.hook else []
        lines += [f"chain {name} {{", *head, *map(_with_comment, chain.rules), "}"]
    return "\n".join([*lines, "}", ""])


def removal(family: Family, label: str = NAME) -> str:
    return "\n".join([*_removal(f"{family} {label}"), ""])


def difference(old: NftTable, new: NftTable) -> str | None:
    """Return the nft input that turns ``old`` into ``new``: "" if they are equal, or None if it must be replaced.

    An object is added before anything that refers to it, and removed afterwards.
    """
    shared = old.sets.keys() & new.sets.keys()
    if _immutable_parts(old, shared) != _immutable_parts(new, shared):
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
    """Return the hash that identifies a rule in its comment."""
    return hashlib.blake2b(rule.encode(), digest_size=4).hexdigest()


def _with_comment(rule: str) -> str:
    return f'{rule} comment "{rule_comment(rule)}"'


def _removal(name: str) -> list[str]:
    """Return the commands that delete the table. The first creates it if needed, so that the second cannot fail."""
    return [f"table {name}", f"delete table {name}"]


def _immutable_parts(table: NftTable, shared: Set[str]) -> object:
    """Return the parts that cannot be changed in place: the hooks, and the types of the retained sets."""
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
            yield f"add rule {new.name} {name} {_with_comment(rule)}"


def _changed_elements(table: NftTable, name: str, before: Mapping[str, str], after: NftSet) -> Iterator[str]:
    removed = {key: value for key, value in before.items() if after.elements.get(key) != value}
    added = {key: value for key, value in after.elements.items() if before.get(key) != value}
    if after.is_interval and (removed or added):
        # New intervals may overlap old ones, so rewrite all elements.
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
    """Parse the output of ``nft -n -a list table``, reusing the parts of ``desired`` that match.

    A chain matches if it has exactly the rules with the desired comments, in the desired order.
    """
    chains: dict[str, NftChain] = {}
    collections: dict[str, NftSet] = {}
    for kind, name, body in _BLOCK.findall(text):
        if kind == "chain":
            chains[name] = _parse_chain(body, desired.chains.get(name))
        else:
            collections[name] = _parse_collection(kind, body, desired.sets.get(name))
    return NftTable(desired.family, chains, collections, desired.label)


def _parse_chain(body: str, desired: NftChain | None) -> NftChain:
    """Parse a chain. An unwanted chain, or one with the wrong hook, cannot be repaired rule by rule."""
    hooked = bool(_HOOK.search(body))
    if desired is None or hooked != bool(desired.hook):
        return NftChain(hook="unknown" if hooked else "")
    stamps = tuple(_RULE_END.findall(body))
    if stamps == tuple(rule_comment(rule) for rule in desired.rules):
        return desired
    return NftChain(_CHANGED.rules, desired.hook)


def _parse_collection(kind: str, body: str, desired: NftSet | None) -> NftSet:
    if desired is None or desired.kind != kind:
        return NftSet("map" if kind == "map" else "set", "unknown", dynamic=True)
    if desired.dynamic:
        return desired
    match = _ELEMENTS.search(body)
    pairs = (element.strip().partition(" : ") for element in (match[1].split(",") if match else ()))
    return NftSet(desired.kind, desired.spec, {key.strip(): value.strip() for key, _, value in pairs if key})
