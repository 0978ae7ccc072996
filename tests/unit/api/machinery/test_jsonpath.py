from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.machinery import jsonpath
from orchestr8.errors import BadRequest

POD = {
    "metadata": {"name": "a", "labels": {"app.kubernetes.io/name": "web"}},
    "spec": {"ports": [{"port": 80, "name": "http"}, {"port": 443}]},
    "status": {"conditions": [{"type": "Ready", "status": "True"}, {"type": "Other", "status": "False"}]},
}


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        (".metadata.name", ["a"]),
        ("{.metadata.name}", ["a"]),
        (r".metadata.labels.app\.kubernetes\.io/name", ["web"]),
        (".metadata.labels['app.kubernetes.io/name']", ["web"]),
        (".spec.ports[0].port", [80]),
        (".spec.ports[-1].port", [443]),
        (".spec.ports[*].port", [80, 443]),
        (".spec.ports[1:].port", [443]),
        ('.status.conditions[?(@.type=="Ready")].status', ["True"]),
        (".spec.ports[?(@.port > 80)].port", [443]),
        (".spec.ports[?(@.name)].port", [80]),
        (".spec.ports[0,1].port", [80, 443]),
        (".spec['ports','nothing'][0].port", [80]),
        ("..port", [80, 443]),
        (".spec..['name']", ["http"]),
        (".spec.ports[9].port", []),
        (".spec.nothing.there", []),
        (".metadata.name.deeper", []),
    ],
)
def test_paths_lead_to_values(path: str, expected: list[Any]) -> None:
    assert jsonpath.parse(path).find(POD) == expected


def test_only_a_plain_field_path_is_writable() -> None:
    assert jsonpath.parse(".spec.replicas").fields == ("spec", "replicas")
    assert jsonpath.parse(".spec.ports[0].port").fields is None


@pytest.mark.parametrize("path", ["spec", ".spec.ports[", "..", ".a b", '.a[?(@.b=="c)]', ".a[?(@.b==c)]"])
def test_invalid_path_is_rejected(path: str) -> None:
    with pytest.raises(BadRequest, match=r"syntax error at|neither a quoted string"):
        jsonpath.parse(path)
