"""Tests of unusual Compose files, which must give an error that names the line or the key."""

from __future__ import annotations

import pytest

from orchestr8.compose import keys, shapes, yaml_file
from orchestr8.manifests.yaml_values import YamlError


@pytest.mark.parametrize("text", ["! <<: 1", "!a <<: [[b]]", "a: &a <<\n*a : 1"])
def test_merge_of_a_value_that_is_not_a_map_is_rejected(text: str) -> None:
    with pytest.raises(YamlError, match="<< requires a map"):
        list(yaml_file.documents(text))


def test_expansion_of_port_ranges_is_limited() -> None:
    with pytest.raises(shapes.KeyProblem, match=r"services\.a\.ports: the list has more than 65535 items"):
        shapes.long_form({"services": {"a": {"ports": ["1-65535"] * 1_000}}}, keys.FILE)
