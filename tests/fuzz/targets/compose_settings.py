"""Read the x-orchestr8 key of a Compose file. An error must name the key, and a result must be valid."""

from __future__ import annotations

import msgspec

from orchestr8 import limits
from orchestr8.api.validation import syntax
from orchestr8.applications.project_request import ProjectSettings
from orchestr8.compose import shapes, yaml_file
from orchestr8.compose.settings import SETTINGS, SETTINGS_KEY, read_settings
from orchestr8.manifests.yaml_values import YamlError
from tests.fuzz.target import Target

_SEEDS = (
    b"hosts: [a.test, B.test.]\nredirects: c.test",
    b"service: web\nport: 80\nrelease_command: a b",
    b"databases: {db: postgres, cache: valkey}",
    b"databases: {db: {engine: postgres, version: 17, size: 1Gi, storage_class: a}}",
    b"databases: {db: {engine: mariadb, image: 'a/b:11', variable: URL, services: [web]}}",
)


def run(data: bytes) -> None:
    try:
        for document in yaml_file.documents(data.decode(errors="replace")):
            settings = read_settings(shapes.long_form(document.value, SETTINGS, SETTINGS_KEY), ["web"], ["web"])
            assert not any(map(syntax.subdomain, settings.hosts + settings.redirects))
            assert msgspec.json.decode(msgspec.json.encode(settings), type=ProjectSettings) == settings
    except YamlError:
        return
    except shapes.KeyProblem as error:
        assert str(error).startswith(SETTINGS_KEY)


TARGET = Target(
    run,
    seeds=lambda: _SEEDS,
    max_bytes=64 * limits.KIB,
    budget_seconds=2.0,
    words=(*(f"\n{key}: ".encode() for key in SETTINGS), b"null", b"[]", b"{}", b"1e308", b".inf", "²".encode()),
)
