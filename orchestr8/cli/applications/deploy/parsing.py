"""Parse the values of `deploy`'s options. Pure. Each function raises UsageError or Failure for an invalid value."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Mapping, Sequence

import click

from orchestr8.api.application import UPDATE_SECONDS_MAX
from orchestr8.api.images.builds import SECRET_ID
from orchestr8.applications.git_release import SecretKey
from orchestr8.applications.objects import ApplicationVolume
from orchestr8.cli.transport.cluster import duration_seconds


def is_git_url(text: str) -> bool:
    return re.match(r"[a-z+]+://|[\w.-]+@[^/]+:", text) is not None


def not_empty(context: click.Context, option: click.Parameter, value: str | None) -> str | None:
    """The callback of an option that an empty value cannot remove."""
    if value == "":
        raise click.UsageError(f"{option.opts[-1]} must not be empty")
    return value


def parse_list(values: Sequence[str]) -> tuple[str, ...] | None:
    """Return None for an omitted option, which keeps the earlier list. An empty value only clears that list."""
    return tuple(filter(None, values)) if values else None


def parse_seconds(flag: str, text: str | None) -> int | None:
    if text is None:
        return None
    if (seconds := duration_seconds(text)) > UPDATE_SECONDS_MAX:
        raise click.UsageError(f"{flag} must be at most {UPDATE_SECONDS_MAX // 86_400}d")
    return math.ceil(seconds)


def parse_variables(flag: str, values: Iterable[str], environment: Mapping[str, str]) -> dict[str, str]:
    variables = {}
    for name, equals, value in (each.partition("=") for each in values):
        if not equals and name not in environment:
            raise click.UsageError(f"{flag} {name}: write NAME=VALUE, or set the variable in your shell")
        variables[name] = value if equals else environment[name]
    return variables


def parse_volume(values: Sequence[str]) -> ApplicationVolume | None:
    if len(values) > 1:
        raise click.UsageError("pass one --volume at a time, such as uploads:/uploads; earlier volumes are kept")
    if not values:
        return None
    name, _, rest = values[0].partition(":")
    if name.startswith("/") or not rest.startswith("/"):
        name, rest = "", values[0]
    path, _, size = rest.partition(":")
    return ApplicationVolume(path=path, name=name, size=size)


def parse_secret_keys(values: Iterable[str]) -> dict[str, SecretKey]:
    """Parse --build-secret for a branch, whose builds cannot read this computer's files and variables."""
    keys = {}
    for value in values:
        fields = dict(each.partition("=")[::2] for each in value.split(","))
        name, secret = fields.pop("id", ""), fields.pop("secret", "")
        keys[name] = SecretKey(secret, fields.pop("key", name))
        if fields or not secret or not re.match(SECRET_ID, name):
            raise click.UsageError(
                "--build-secret: the cluster builds a branch without this computer, so store the value with "
                "`orchestr8 create secret generic SECRET --from-file KEY=FILE`, and write id=NAME,secret=SECRET,key=KEY"
            )
    return keys
