"""Read the YAML of a Compose file. Pure.

It differs from that of manifests: ``yes`` and ``no`` are text, ``<<`` never replaces a key of its own map, and the tags
``!reset`` and ``!override`` say what of earlier files does not count.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import yaml

from orchestr8.api import yaml_values
from orchestr8.api.yaml_values import YamlError

KeyPath = tuple[str, ...]
_DEPTH, _VALUES = 64, 200_000
_RESET, _OVERRIDE, _TEXT = "!reset", "!override", "tag:yaml.org,2002:str"


@dataclass(frozen=True, slots=True)
class Document:
    """Hold one document of a file. ``replaced`` are the keys whose values in earlier files do not count."""

    value: Any
    replaced: tuple[KeyPath, ...]


class _Composer(yaml.CSafeLoader):
    """Leave words without a tag, so that a written ``!!str`` can be told from them."""

    def resolve(self, kind: Any, value: Any, implicit: Any) -> str:
        return _TEXT if kind is yaml.ScalarNode and not implicit[0] else ""


def documents(text: str) -> Iterator[Document]:
    """Yield the documents of a text that are not empty. Raises YamlError."""
    # This first reading explains mistakes and bounds depth and aliases, which composing does not.
    list(yaml_values.documents(text, depth=_DEPTH, values=_VALUES, object_of=lambda _: {}))
    try:
        nodes = list(yaml.compose_all(text, Loader=_Composer))
    except yaml.MarkedYAMLError as error:
        raise YamlError(*yaml_values.explained(text, error, _DEPTH)) from error
    for node in nodes:
        replaced: list[KeyPath] = []
        if (value := _value(node, (), replaced)) is not None:
            yield Document(value, tuple(replaced))


def _value(node: yaml.Node, path: KeyPath, replaced: list[KeyPath]) -> Any:
    if isinstance(node, yaml.SequenceNode):
        return [_value(item, path, []) for item in node.value if item.tag != _RESET]
    if isinstance(node, yaml.ScalarNode):
        value = node.value if node.tag == _TEXT else yaml_values.resolve_word(node.value)
        return node.value if isinstance(value, bool) and node.value.lower() not in ("true", "false") else value
    fields = {}
    for key, item in _pairs(node).items():
        if item.tag in (_RESET, _OVERRIDE):
            replaced.append((*path, key))
        if item.tag != _RESET:
            fields[key] = _value(item, (*path, key), replaced)
    return fields


def _pairs(node: yaml.Node) -> dict[str, yaml.Node]:
    own: dict[str, yaml.Node] = {}
    brought: dict[str, yaml.Node] = {}
    for key, item in node.value:
        line = key.start_mark.line + 1
        if key.value == "<<" and key.tag != _TEXT:
            for each in item.value if isinstance(item, yaml.SequenceNode) else [item]:
                brought = _pairs(each) | brought
        elif key.value in own:
            raise YamlError(line, f"the key {key.value!r} is given twice")
        else:
            own[key.value] = item
    return brought | own
