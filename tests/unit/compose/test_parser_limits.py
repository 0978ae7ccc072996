"""Tests of unusual Compose files, which must give an error that names the line or the key."""

from __future__ import annotations

import pytest

from orchestr8.compose import keys, shapes, yaml_file
from orchestr8.compose.pasted import load_pasted
from orchestr8.compose.variables import VariableUsage, parse_env_file
from orchestr8.manifests.manifest_text import ManifestError
from orchestr8.manifests.yaml_values import YamlError


@pytest.mark.parametrize("text", ["! <<: 1", "!a <<: [[b]]", "a: &a <<\n*a : 1"])
def test_merge_of_a_value_that_is_not_a_map_is_rejected(text: str) -> None:
    with pytest.raises(YamlError, match="<< requires a map"):
        list(yaml_file.documents(text))


def test_expansion_of_port_ranges_is_limited() -> None:
    with pytest.raises(shapes.KeyProblem, match=r"services\.a\.ports: the list has more than 65535 items"):
        shapes.long_form({"services": {"a": {"ports": ["1-65535"] * 1_000}}}, keys.FILE)


MEGABYTE = f"A={'a' * 1_000}\nB={'$A' * 1_000}\n"


def test_expansion_of_an_env_file_is_limited_as_a_whole() -> None:
    lines = [f"C{number}=x$B\n" for number in range(8)]
    assert len(parse_env_file(MEGABYTE + "".join(lines[:7]), {}, VariableUsage())["C6"]) == 1_000_001
    with pytest.raises(ValueError, match="line 10: the variables expand to more than 8 MiB"):
        parse_env_file(MEGABYTE + "".join(lines), {}, VariableUsage())


@pytest.mark.parametrize("service", ["command: [x$B]", "env_file: .env"])
def test_expansion_of_a_project_is_limited_as_a_whole(service: str) -> None:
    services = "".join(f"  s{number}: {{image: a, {service}}}\n" for number in range(9))
    with pytest.raises(ManifestError, match="the variables expand to more than 8 MiB"):
        load_pasted("shop", f"services:\n{services}", MEGABYTE)
