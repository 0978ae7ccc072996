"""Tests that a pasted project cannot see the files or the environment of the machine that converts it."""

import pytest

from orchestr8.compose.convert import convert
from orchestr8.compose.pasted import NO_BIND_SOURCES, load_pasted
from orchestr8.compose.project import FROM_ENV_FILES
from orchestr8.manifests.manifest_text import ManifestError


@pytest.fixture(autouse=True)
def private_data(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PRIVATE", "leaked")
    for name in (".env", "other.env"):
        (tmp_path / name).write_text("PRIVATE=leaked\n")
    for name in ("other.yaml", "compose.override.yaml"):
        (tmp_path / name).write_text("services: {leaked: {image: leaked}}\n")


@pytest.mark.parametrize(
    ("service", "top"),
    [
        ("env_file: DIR/other.env", ""),
        ("label_file: DIR/other.env", ""),
        ("extends: {file: DIR/other.yaml, service: leaked}", ""),
        ("", "include: [DIR/other.yaml]"),
        ("", "include: [{path: compose.yaml, env_file: DIR/other.env}]"),
        ("secrets: [s]", "secrets: {s: {file: DIR/other.env}}"),
        ("configs: [c]", "configs: {c: {file: DIR/other.env}}"),
        ("volumes: ['DIR/other.env:/x:ro']", ""),
        ("volumes: ['v:/x']", "volumes: {v: {driver_opts: {o: bind, device: DIR}}}"),
        ("", "  built: {build: DIR}"),
    ],
)
def test_files_are_refused(service, top, tmp_path):
    for directory in (".", str(tmp_path)):
        text = f"services:\n  web: {{image: web, {service}}}\n{top}".replace("DIR", directory)
        with pytest.raises(ManifestError, match="a pasted project"):
            convert(load_pasted("shop", text, ""), NO_BIND_SOURCES)


def test_variables_come_only_from_the_pasted_env_file():
    service = (
        "image: web, environment: [PRIVATE, A=$PRIVATE, B=$OWN], env_file: [.env, {path: other.env, required: false}]"
    )
    project = load_pasted("shop", f"\ufeffservices:\r\n  web: {{{service}}}\r\n", "\ufeffOWN=mine\r\n\r\nPRIVATE\r\n")
    (web,) = project.services.values()
    assert (web["environment"], web[FROM_ENV_FILES]) == ({"A": "", "B": "mine"}, {"OWN": "mine"})
