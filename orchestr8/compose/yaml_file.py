"""Parse the YAML of a Compose file. Pure.

It differs from manifest YAML: ``yes`` and ``no`` are strings, ``<<`` never overrides a key of its own map, and the
``!reset`` and ``!override`` tags discard values from earlier files.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import yaml

from orchestr8.manifests import yaml_values
from orchestr8.manifests.yaml_values import YamlError

KeyPath = tuple[str, ...]
_DEPTH, _VALUES = 64, 200_000
_RESET, _OVERRIDE, _TEXT = "!reset", "!override", "tag:yaml.org,2002:str"


@dataclass(frozen=True, slots=True)
class Document:
    """One YAML document. ``replaced`` lists the keys whose values from earlier files are discarded."""

    value: Any
    replaced: tuple[KeyPath, ...]


class _Composer(yaml.CSafeLoader):
    """Leaves plain scalars untagged, so that they can be distinguished from an explicit ``!!str``."""

    def resolve(self, kind: Any, value: Any, implicit: Any) -> str:
        return _TEXT if kind is yaml.ScalarNode and not implicit[0] else ""


def documents(text: str) -> Iterator[Document]:
    """Yield the non-empty documents in the text. Raises YamlError."""
    # This first pass gives better error messages and limits depth and aliases, which composing does not.
    list(yaml_values.documents(text, depth=_DEPTH, values=_VALUES, object_of=lambda _: {}))
    try:
        nodes = list(yaml.compose_all(text, Loader=_Composer))
    except yaml.MarkedYAMLError as error:
        raise YamlError(*yaml_values.explain_error(text, error, _DEPTH)) from error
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
    inherited: dict[str, yaml.Node] = {}
    for key, item in node.value:
        line = key.start_mark.line + 1
        if key.value == "<<" and key.tag != _TEXT:
            for each in item.value if isinstance(item, yaml.SequenceNode) else [item]:
                if not isinstance(each, yaml.MappingNode):
                    raise YamlError(line, "<< requires a map or a list of maps")
                inherited = _pairs(each) | inherited
        elif key.value in own:
            raise YamlError(line, f"duplicate key {key.value!r}")
        else:
            own[key.value] = item
    return inherited | own
