"""Reads build secrets from files and environment variables on this machine."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from orchestr8 import limits
from orchestr8.api.images.builds import SECRET_ID
from orchestr8.errors import BadRequest

_USAGE = "write id=NAME,src=FILE or id=NAME,env=VARIABLE"


class BuildSecret(NamedTuple):
    """The source of a secret's value: either the file at ``path`` or an environment ``variable``."""

    id: str
    path: str = ""
    variable: str = ""


def parse_build_secrets(options: Iterable[str], environment: Mapping[str, str]) -> tuple[BuildSecret, ...]:
    return tuple(parse_build_secret(each, environment) for each in options)


def read_build_secrets(secrets: Iterable[BuildSecret]) -> dict[str, bytes]:
    """Return the values by ID. Raises BadRequest."""
    return check_secrets({each.id: _read_secret(each) for each in secrets})


def build_secret_files(secrets: Iterable[BuildSecret]) -> list[Path]:
    return local_paths(each.path for each in secrets if each.path)


def local_paths(paths: Iterable[str]) -> list[Path]:
    return [Path(os.path.expanduser(each)) for each in paths]  # noqa: PTH111 - Path raises for an unknown user


def check_secrets(secrets: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the secrets if a build can take them. Raises BadRequest."""
    for name in secrets:
        if not re.match(SECRET_ID, name) or not name.strip("."):
            raise BadRequest(f"{name!r} is not a valid ID for a build secret: use letters, digits and . _ -")
    if sum(map(len, secrets.values())) > limits.BUILD_SECRETS_BYTES:
        largest = max(secrets, key=lambda name: len(secrets[name]))
        raise BadRequest(f"the build secrets exceed {limits.BUILD_SECRETS_BYTES >> 10} KiB; the largest is {largest}")
    return dict(secrets)


def read_secret_file(name: str, path: str) -> bytes:
    """Raises BadRequest."""
    try:
        with local_paths([path])[0].open("rb") as file:
            return file.read(limits.BUILD_SECRETS_BYTES + 1)
    except OSError as error:
        raise BadRequest(f"cannot read the build secret {name} from {path}: {error.strerror}") from error


def parse_build_secret(option: str, environment: Mapping[str, str]) -> BuildSecret:
    """Parse an option in the syntax of `docker build --secret`. Raises BadRequest."""
    fields = {key.lower(): value for key, _, value in (each.partition("=") for each in option.split(","))}
    name, kind = fields.pop("id", ""), fields.pop("type", "")
    path, variable = fields.pop("src", fields.pop("source", "")), fields.pop("env", "")
    if not name or fields or kind not in ("", "file", "env") or (path and variable):
        raise BadRequest(f"a build secret has the wrong format: {_USAGE}")  # the option may contain the value
    if kind == "env" or (not kind and not path and name in environment):
        variable = variable or path or name
    return BuildSecret(name, variable=variable) if variable else BuildSecret(name, path=path or name)


def _read_secret(secret: BuildSecret) -> bytes:
    if not secret.variable:
        return read_secret_file(secret.id, secret.path)
    if secret.variable not in os.environ:
        raise BadRequest(f"cannot read the build secret {secret.id}: the variable that it names is not set; export it")
    return os.fsencode(os.environ[secret.variable])
