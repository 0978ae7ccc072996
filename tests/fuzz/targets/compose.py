"""Parse text as a Compose file with its short syntax, as a value with variables, and as an env file."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

import yaml

from orchestr8 import limits
from orchestr8.compose import keys, shapes, variables, yaml_file
from orchestr8.manifests.yaml_values import YamlError
from tests import ROOT
from tests.fuzz.target import Target

_PROJECT = ROOT / "tests/support/compose/projects/everything"
_VARIABLES = {"A": "1", "EMPTY": ""}


def run(data: bytes) -> None:
    text = data.decode(errors="replace")
    with suppress(ValueError):
        variables.interpolate(text, _VARIABLES, variables.VariableUsage())
    with suppress(ValueError):
        variables.parse_env_file(text, _VARIABLES, variables.VariableUsage())
    with suppress(YamlError, shapes.KeyProblem):
        for document in yaml_file.documents(text):
            model = shapes.long_form(document.value, keys.FILE)
            list(shapes.unsupported_keys(shapes.merged(model, model, keys.FILE), keys.FILE))


def _seeds() -> Iterator[bytes]:
    yield b"x-a: &a {image: i}\nservices: {s: {<<: *a, ports: !reset [], command: !override 'a \"b\" > c'}}"
    yield b"export B=\"${A:-x} ${EMPTY:+$A}\\n\" # comment\nC='$$'\nD=${A?required}"
    # One key for each seed, so that most mutations hit a value.
    for document in yaml_file.documents((_PROJECT / "compose.yaml").read_text()):
        for section in ("services", "volumes", "networks", "secrets", "configs"):
            for definition in document.value.get(section, {}).values():
                for key, value in (definition or {}).items():
                    yield yaml.safe_dump({section: {"s": {key: value}}}, default_flow_style=True).encode()


# Masters read Compose files only in a child process with a CPU limit, so a slow file delays only its own release.
TARGET = Target(
    run,
    _seeds,
    max_bytes=64 * limits.KIB,
    budget_seconds=2.0,
    words=(
        *(f"{key}: ".encode() for key in keys.SERVICE),
        *(b"!reset ", b"!override ", b"!!str ", b"<<: ", b"&a ", b"*a", b"${A:-", b"null", b"[]", b"{}", b"1e308"),
        *(b"!a ", b"? ", b"*a : ", b"!%c3%a4 "),
    ),
)
