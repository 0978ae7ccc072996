"""The `create configmap` and `create secret` commands."""

from __future__ import annotations

import base64
import json
import os
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click

from orchestr8.api.well_known import DOCKER_CONFIG_JSON_SECRET, TLS_SECRET
from orchestr8.cli.objects.create.new_objects import Document, creates, split_values
from orchestr8.cli.objects.files import read_bytes
from orchestr8.cli.options.arguments import F, parse_pairs
from orchestr8.cli.output import printing
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import BadRequest
from orchestr8.util import text_files

_DOTENV_ADVICE = "To read the file as Compose does, use the --env-file option of `deploy` or `set secret`"
_VARIABLE = re.compile(r"[-._a-zA-Z][-._a-zA-Z0-9]*")


def _with_source_options(command: F) -> F:
    """Add --from-file, --from-literal and --from-env-file to a command."""
    for option in (
        click.option(
            "--from-env-file",
            multiple=True,
            metavar="FILE",
            help="File with NAME=VALUE lines; quotes stay in the values.",
        ),
        click.option("--from-literal", multiple=True, metavar="NAME=VALUE", help="Key and literal value to add."),
        click.option(
            "--from-file",
            multiple=True,
            metavar="[NAME=]FILE",
            help="File, or directory of files, to add with the file name as the key.",
        ),
    ):
        command = option(command)
    return command


@creates(
    "configmap",
    "configmap web --from-file=nginx.conf --from-file=rules=rules-v2.conf\n"
    "configmap web --from-literal=LEVEL=info\n"
    "configmap web --from-file=conf/ --dry-run=client -o yaml | orchestr8 apply -f -",
)
@click.argument("name")
@_with_source_options
def configmap(cluster: Cluster, name: str, **sources: tuple[str, ...]) -> Document:
    """Create a ConfigMap from files and literals."""
    texts, files = {}, {}
    for key, value in _read_values(**sources):
        try:
            texts[key] = value.decode()
        except UnicodeDecodeError:
            files[key] = base64.b64encode(value).decode()
    sections = {"data": texts, "binaryData": files}
    content = {section: values for section, values in sections.items() if values}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, **content}


@click.group(
    epilog="""\b
Examples:
  orchestr8 create secret generic db --from-literal=password=s3cret
  orchestr8 create secret tls web-cert --cert=web.crt --key=web.key
  orchestr8 create secret docker-registry pull --docker-server=HOST --docker-username=jo --docker-password=...
"""
)
def secret() -> None:
    """Create a Secret."""


@secret.add_command
@creates("generic", "secret generic db --from-literal=password=s3cret\nsecret generic ssh --from-file=id_ed25519")
@click.argument("name")
@_with_source_options
@click.option("--type", "kind", metavar="TYPE", help="Type of the Secret.")
def generic(cluster: Cluster, name: str, kind: str | None, **sources: tuple[str, ...]) -> Document:
    """Create a Secret from files and literals."""
    return _secret(name, kind or "", dict(_read_values(**sources)))


@secret.add_command
@creates("tls", "secret tls web-cert --cert=web.crt --key=web.key")
@click.argument("name")
@click.option(
    "--cert", required=True, metavar="FILE", help="PEM file with the certificate and its intermediate certificates."
)
@click.option("--key", required=True, metavar="FILE", help="PEM file with the private key.")
def tls(cluster: Cluster, name: str, cert: str, key: str) -> Document:
    """Create a TLS Secret from a certificate and its key."""
    _check_pair(cert, key)
    return _secret(name, TLS_SECRET, {"tls.crt": read_bytes(cert), "tls.key": read_bytes(key)})


@secret.add_command
@creates(
    "docker-registry",
    "secret docker-registry pull --docker-server=registry.example.com --docker-username=jo --docker-password=...",
)
@click.argument("name")
@click.option("--docker-server", default="https://index.docker.io/v1/", show_default=True, metavar="HOST")
@click.option("--docker-username", metavar="NAME")
@click.option("--docker-password", metavar="PASSWORD")
@click.option("--docker-email", default="", metavar="ADDRESS")
@click.option(
    "--from-file",
    multiple=True,
    metavar="FILE",
    help="Read the credentials from Docker's config.json or Podman's auth.json.",
)
def docker_registry(
    cluster: Cluster,
    name: str,
    docker_server: str,
    docker_username: str | None,
    docker_password: str | None,
    docker_email: str,
    from_file: tuple[str, ...],
) -> Document:
    """Create a Secret for use in imagePullSecrets."""
    if from_file:
        values = dict(_read_values(from_file))
        if len(values) != 1:
            raise BadRequest("--from-file accepts exactly one file")
        config = next(iter(values.values()))
    elif not docker_username or not docker_password:
        raise BadRequest("specify the credentials with --docker-username and --docker-password, or with --from-file")
    else:
        auth = base64.b64encode(f"{docker_username}:{docker_password}".encode()).decode()
        login = {"username": docker_username, "password": docker_password, "email": docker_email, "auth": auth}
        entry = {field: value for field, value in login.items() if value}
        config = json.dumps({"auths": {docker_server: entry}}, separators=(",", ":")).encode()
    return _secret(name, DOCKER_CONFIG_JSON_SECRET, {".dockerconfigjson": config})


def _secret(name: str, kind: str, values: dict[str, bytes]) -> Document:
    data = {key: base64.b64encode(value).decode() for key, value in values.items()}
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": name},
        **({"type": kind} if kind else {}),
        **({"data": data} if data else {}),
    }


def _check_pair(certificate: str, key: str) -> None:
    import ssl

    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(certificate, key, password=lambda: "")
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        raise BadRequest(f"{certificate} and {key} are not a matching PEM certificate and key: {reason}") from error


# -- sources ----------------------------------------------------------------------------------------------------


def _read_values(
    from_file: tuple[str, ...] = (), from_literal: tuple[str, ...] = (), from_env_file: tuple[str, ...] = ()
) -> Iterator[tuple[str, bytes]]:
    """Yield each key and its value. Raises BadRequest for a duplicate key."""
    if from_env_file and (from_file or from_literal):
        raise BadRequest("--from-env-file cannot be combined with --from-file or --from-literal")
    used_keys = set()
    sources: list[tuple[Callable[[str], Any], list[str]]] = [
        (_read_files, split_values(from_file)),
        (lambda text: parse_pairs([text]).items(), list(from_literal)),
        (_read_env_file, split_values(from_env_file)),
    ]
    for read, texts in sources:
        for text in texts:
            for key, value in read(text):
                if key in used_keys:
                    raise BadRequest(f"duplicate key {key!r}: rename one of them with --from-file=NAME=FILE")
                used_keys.add(key)
                yield key, value if isinstance(value, bytes) else value.encode()


def _read_files(text: str) -> Iterator[tuple[str, bytes]]:
    name, equals, path = text.rpartition("=")
    if not Path(path).is_dir():
        yield name if equals else Path(path).name, read_bytes(path)
    elif equals:
        raise BadRequest(f"--from-file={text}: cannot set a key name for a directory")
    else:
        for file in sorted(Path(path).iterdir()):
            if file.is_file() and not file.is_symlink():
                yield file.name, read_bytes(str(file))


def _read_env_file(path: str) -> Iterator[tuple[str, str]]:
    """Yield the variables in an env file. A NAME without a value is read from the environment."""
    try:
        text = text_files.decode(read_bytes(path))
    except ValueError as error:
        raise BadRequest(f"{path}: {error}") from error
    as_in_compose, variables = _read_as_in_compose(text), []
    for number, line in enumerate(map(str.lstrip, text.split("\n")), 1):
        if not line or line.startswith("#"):
            continue
        name, equals, value = line.partition("=")
        if not _VARIABLE.fullmatch(name):
            advice = f". {_DOTENV_ADVICE}" if as_in_compose else ""
            raise BadRequest(f"{path}:{number}: {name!r} is not a valid variable name{advice}")
        if equals or name in os.environ:
            variables.append((name, value if equals else os.environ[name]))
    if different := [name for name, value in variables if as_in_compose and as_in_compose.get(name) != value]:
        problem = f"{path}: quotes, $, comments and spaces stay in the value of {', '.join(different)}"
        printing.print_warnings([f"{problem}. {_DOTENV_ADVICE}"])
    yield from variables


def _read_as_in_compose(text: str) -> dict[str, str] | None:
    from orchestr8.compose.variables import VariableUsage, parse_env_file

    try:
        return parse_env_file(text, os.environ, VariableUsage())
    except ValueError:
        return None
