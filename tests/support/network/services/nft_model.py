"""A model of nft that supports enough of its language to compare the tables that two scripts produce."""

from __future__ import annotations

import re
from copy import deepcopy
from typing import Any

Model = dict[str, Any]  # the rules of each chain, the elements of each set or map, and the hook of each chain


def apply(model: Model, text: str) -> Model:
    """Return the table after applying ``text``. Fail on an unknown line or on a line that nft would reject."""
    model = deepcopy(model) or {"chains": {}, "collections": {}, "hooks": {}}
    lines = iter(text.splitlines())
    for line in lines:
        if line.startswith("table ") and line.endswith("{"):
            _block(model, lines)
        elif line.startswith("delete table"):
            model = {"chains": {}, "collections": {}, "hooks": {}}
        elif not line.startswith("table "):
            _command(model, line)
    _check(model)
    return model


def _block(model: Model, lines: Any) -> None:
    for line in lines:
        if line == "}":
            return
        kind, name, rest = line.split(" ", 2)
        if kind in ("set", "map"):
            match = re.search(r"elements = \{ (.*) \};", rest)
            model["collections"][name] = _pairs(match[1]) if match else {}
            continue
        assert (kind, rest) == ("chain", "{"), line
        rules = []
        for rule in lines:
            if rule == "}":
                break
            if rule.startswith("type "):
                model["hooks"][name] = rule
            else:
                rules.append(rule)
        model["chains"][name] = rules


def _command(model: Model, line: str) -> None:
    verb, kind, _, _, rest = line.split(" ", 4)
    name, _, rest = rest.partition(" ")
    chains, collections = model["chains"], model["collections"]
    match verb, kind:
        case "add", "chain":
            assert name not in chains
            chains[name] = []
        case "flush", "chain":
            chains[name] = []
        case "delete", "chain":
            del chains[name]
        case "add", "rule":
            chains[name].append(rest)
        case "add", "set" | "map":
            assert name not in collections
            collections[name] = {}
        case "flush", "set" | "map":
            collections[name] = {}
        case "delete", "set" | "map":
            del collections[name]
        case "add", "element":
            pairs = _pairs(rest.strip("{} "))
            assert not pairs.keys() & collections[name].keys(), line
            collections[name].update(pairs)
        case "delete", "element":
            for key in _pairs(rest.strip("{} ")):
                del collections[name][key]
        case _:
            raise AssertionError(line)


def _pairs(text: str) -> dict[str, str]:
    return {key: value for key, _, value in (pair.partition(" : ") for pair in text.split(", ") if pair)}


def _check(model: Model) -> None:
    """Check that every referenced chain and set exists."""
    rules = [rule for rules in model["chains"].values() for rule in rules]
    values = [value for each in model["collections"].values() for value in each.values()]
    for target in re.findall(r"(?:goto|jump) ([^\s,}]+)", "\n".join([*rules, *values])):
        assert target in model["chains"], target
    for name in re.findall(r"@(\S+)", "\n".join(rules)):
        assert name in model["collections"], name
