"""Reads build secrets from files and environment variables on this machine."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path

from orchestr8 import limits
from orchestr8.api.images.builds import SECRET_ID
from orchestr8.errors import BadRequest

_USAGE = "write id=NAME,src=FILE or id=NAME,env=VARIABLE"


def read_build_secrets(options: Iterable[str]) -> dict[str, bytes]:
    """Return the values by ID, for options in the syntax of `docker build --secret`. Raises BadRequest."""
    return check_secrets(dict(map(_read_option, options)))


def build_secret_files(options: Iterable[str]) -> list[Path]:
    return local_paths(path for _, path, _ in map(parse_secret_option, options) if path)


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


def parse_secret_option(option: str) -> tuple[str, str, str]:
    """Return the ID, and either the path or the variable. Raises BadRequest."""
    fields = {key.lower(): value for key, _, value in (each.partition("=") for each in option.split(","))}
    name, kind = fields.pop("id", ""), fields.pop("type", "")
    path, variable = fields.pop("src", fields.pop("source", "")), fields.pop("env", "")
    if not name or fields or kind not in ("", "file", "env") or (path and variable):
        raise BadRequest(f"a build secret has the wrong format: {_USAGE}")  # the option may contain the value
    if kind == "env" or (not kind and not path and name in os.environ):
        variable = variable or path or name
    return name, "" if variable else path or name, variable


def _read_option(option: str) -> tuple[str, bytes]:
    name, path, variable = parse_secret_option(option)
    if not variable:
        return name, read_secret_file(name, path)
    if variable not in os.environ:
        raise BadRequest(f"cannot read the build secret {name}: the variable that it names is not set; export it")
    return name, os.fsencode(os.environ[variable])
