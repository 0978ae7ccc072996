"""Find the values that differ between renderings of a chart, so that rendering it again changes nothing. Pure.

A random value, such as a password, is kept for good. Annotations, timestamps and names exist to restart pods and to
run Jobs again, so they are kept only until the object's version changes. The version is a digest of the chart's files,
and of what stays the same in the object and in the chart's ConfigMaps and Secrets.
"""

from __future__ import annotations

import datetime as dt
import hashlib
import itertools
import json
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from orchestr8.manifests.manifest_text import Manifest
from orchestr8.master.sources.render.documents import with_job_name, without_string_data
from orchestr8.master.sources.render.messages import FieldPath

_RENDER_SECONDS = 600
_NUMBER = re.compile("[0-9]+")
_SEPARATOR = re.compile("([-.])")


@dataclass(frozen=True, slots=True)
class Generated:
    """An object and its changing fields. See RenderedObject."""

    manifest: Manifest
    random_fields: tuple[FieldPath, ...] = ()
    versioned_fields: tuple[FieldPath, ...] = ()
    version: str = ""


def compare_renderings(renderings: Sequence[list[Manifest]], inputs: str, now: float) -> list[Generated]:
    """Return the objects of the first rendering. The second was made right after it, and a third at another date."""
    named = [[Manifest(each.where, with_job_name(each.document)) for each in rendering] for rendering in renderings]
    renderings, placeholders = _with_placeholder_names(named)
    others = [{identity(each): without_string_data(each.document) for each in other} for other in renderings[1:]]
    found = []
    for manifest in renderings[0]:
        document = without_string_data(manifest.document)
        changing = [dict(_differing_fields(document, other.get(identity(manifest), document))) for other in others]
        random = tuple(
            path for path, pair in changing[0].items() if "annotations" not in path and not _is_timestamp(*pair, now)
        )
        every = dict.fromkeys(path for paths in changing for path in paths)
        versioned = tuple(sorted(every.keys() - set(random), key=str))
        found.append(Generated(manifest, random, versioned, _digest(_without(document, set(every)))))
    shared = sorted(each.version for each in found if each.manifest.kind in ("ConfigMap", "Secret"))
    versions = [_digest([inputs, shared, each.version]) for each in found]
    names = {
        each.manifest.name: _fill(placeholders[each.manifest.name], version)
        for each, version in zip(found, versions, strict=True)
        if each.manifest.name in placeholders
    }
    return [
        Generated(_renamed(each.manifest, names), each.random_fields, each.versioned_fields, version)
        for each, version in zip(found, versions, strict=True)
    ]


def identity(manifest: Manifest) -> tuple[str, str, str, str]:
    return manifest.api_version, manifest.kind, manifest.namespace, manifest.name


def _with_placeholder_names(renderings: Sequence[list[Manifest]]) -> tuple[list[list[Manifest]], dict[str, str]]:
    """Give each object with a generated name the same name in all renderings. Also return those names' patterns."""
    common = set.intersection(*({identity(each) for each in rendering} for rendering in renderings))
    groups: dict[tuple[str, ...], list[list[str]]] = defaultdict(lambda: [[] for _ in renderings])
    for number, rendering in enumerate(renderings):
        for each in rendering:
            if identity(each) not in common:
                groups[identity(each)[:3]][number].append(each.name)
    renames: list[dict[str, str]] = [{} for _ in renderings]
    patterns: dict[str, str] = {}
    seen: Counter[str] = Counter()
    for group in groups.values():
        for names in zip(*group, strict=False):  # the programs keep their order of objects
            pattern = _name_pattern(names)
            seen[pattern] += 1
            placeholder = _fill(pattern, _digest([pattern, seen[pattern]]))
            patterns[placeholder] = pattern
            for rename, name in zip(renames, names, strict=True):
                rename[name] = placeholder
    pairs = zip(renderings, renames, strict=True)
    return [[_renamed(each, rename) for each in rendering] for rendering, rename in pairs], patterns


def _name_pattern(names: Sequence[str]) -> str:
    """Return the name with a ``*`` for each character of the words that differ."""
    words = zip(*map(_SEPARATOR.split, names), strict=False)
    return "".join(each[0] if len(set(each)) == 1 else "*" * len(each[0]) for each in words)


def _fill(pattern: str, digest: str) -> str:
    characters = itertools.cycle(digest)
    return re.sub(r"\*", lambda _: next(characters), pattern)


def _renamed(manifest: Manifest, names: dict[str, str]) -> Manifest:
    """Replace the names everywhere, because other objects can refer to them."""
    if not (old := "|".join(map(re.escape, sorted(filter(None, names), key=len, reverse=True)))):
        return manifest
    expression = re.compile(rf"(?<![a-z0-9])(?:{old})(?![a-z0-9])")

    def renamed(value: Any) -> Any:
        if isinstance(value, dict):
            return {name: renamed(item) for name, item in value.items()}
        if isinstance(value, list):
            return list(map(renamed, value))
        return expression.sub(lambda match: names[match[0]], value) if isinstance(value, str) else value

    return Manifest(renamed(manifest.where), renamed(manifest.document))


def _differing_fields(one: Any, other: Any, path: FieldPath = ()) -> Iterator[tuple[FieldPath, tuple[str, str]]]:
    if isinstance(one, dict) and isinstance(other, dict):
        for name in one:
            if name in other:
                yield from _differing_fields(one[name], other[name], (*path, name))
    elif isinstance(one, list) and isinstance(other, list):
        for index, pair in enumerate(zip(one, other, strict=False)):
            yield from _differing_fields(*pair, (*path, index))
    elif one != other:
        yield path, (str(one), str(other))


def _is_timestamp(one: str, other: str, now: float) -> bool:
    """Return whether two texts differ only in their numbers, and contain the current Unix time or year."""
    if _NUMBER.sub("0", one) != _NUMBER.sub("0", other):
        return False
    today = dt.datetime.fromtimestamp(now, dt.UTC)
    return any(
        each == str(today.year) or each.startswith(f"{today:%Y%m%d}") or abs(int(each[:10]) - now) < _RENDER_SECONDS
        for each in _NUMBER.findall(one)
    )


def _without(value: Any, fields: set[FieldPath], path: FieldPath = ()) -> Any:
    if path in fields:
        return None
    if isinstance(value, dict):
        return {name: _without(item, fields, (*path, name)) for name, item in value.items()}
    if isinstance(value, list):
        return [_without(item, fields, (*path, index)) for index, item in enumerate(value)]
    return value


def _digest(value: Any) -> str:
    return hashlib.blake2b(json.dumps(value, sort_keys=True).encode(), digest_size=16).hexdigest()
