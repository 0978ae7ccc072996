"""Generate the 79 CustomResourceDefinitions of ten imaginary add-ons.

The shape follows the 69 definitions of Argo CD, cert-manager, CloudNativePG, KEDA, the Prometheus operator, Tekton and
Traefik. Those have 5.6 MB of JSON, which zlib shrinks to a fifth, 149 rules, and 35,700 schemas. Only 4,600 of the
schemas are distinct, because a definition repeats a type wherever it uses it.
"""

from __future__ import annotations

import random
from collections import defaultdict
from typing import Any

from orchestr8.api.custom.definition import schemas_of
from orchestr8.master.ingress.gateway import installation

ADDONS = 10
_SCHEMAS = [1_900] * 17 + [280] * 9 + [50] * 53  # in each definition
_REUSED_SHARE, _RULE_SHARE = 0.42, 0.015


class _Types:
    """The types of one add-on."""

    def __init__(self, seed: int, words: list[str]) -> None:
        self._random = random.Random(seed)
        self._words = words
        self._by_size: defaultdict[int, list[dict[str, Any]]] = defaultdict(list)

    def create(self, size: int) -> dict[str, Any]:
        """Return a new schema that consists of about ``size`` schemas."""
        start = self._random.randrange(len(self._words))
        description = " ".join(self._words[start : start + self._random.randint(4, 30)])
        if size <= 1:
            return {"description": description, "type": self._random.choice(["string", "string", "integer", "boolean"])}
        count = min(size - 1, self._random.randint(3, 7))
        properties = {f"setting{number}": self._choose((size - 1 + number) // count) for number in range(count)}
        schema: dict[str, Any] = {"description": description, "type": "object", "properties": properties}
        if self._random.random() < _RULE_SHARE:
            return schema | {"x-kubernetes-validations": [{"rule": "!has(self.setting0)"}]}
        return schema

    def _choose(self, size: int) -> dict[str, Any]:
        known = self._by_size[size]
        if known and self._random.random() < _REUSED_SHARE:
            return self._random.choice(known)
        known.append(self.create(size))
        return known[-1]


def definitions() -> list[dict[str, Any]]:
    texts = {schema.description or "" for each in installation.definitions() for _, schema, _ in schemas_of(each)}
    words = " ".join(sorted(texts)).split()
    addons = [_Types(seed, words) for seed in range(ADDONS)]
    return [_definition(number, addons[number % ADDONS].create(size)) for number, size in enumerate(_SCHEMAS)]


def _definition(number: int, spec: dict[str, Any]) -> dict[str, Any]:
    group, plural = f"addon{number % ADDONS}.example.com", f"thing{number}s"
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {
            "group": group,
            "names": {"kind": f"Thing{number}", "plural": plural},
            "scope": "Namespaced",
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }
