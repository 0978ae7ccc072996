"""Merges settings from files, environment variables and flags. ``config.py`` defines the sections.

An unknown key or a wrong type is rejected, with its origin and the closest known name.
"""

from __future__ import annotations

import difflib
import functools
import json
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from orchestr8.errors import ConfigError
from orchestr8.util import text_files

Settings = TypeVar("Settings", bound=msgspec.Struct)

# The first line of a file that `join` writes. Under the first of these headers, release 40eb196 wrote the host's
# address at the time of the join, whether or not the operator had chosen it.
WRITTEN_BY_JOIN = "# Written by `orchestr8 join`."
WRITTEN_BY_JOIN_WITH_ADDRESS = "# Written by `orchestr8 join`, with its address."

ENVIRONMENT_PREFIX = "ORCHESTR8_"
# settings whose values are case-insensitive
_CASE_INSENSITIVE = (("log", "level"), ("log", "format"), ("master", "audit"))


def load(
    cls: type[Settings],
    path: Path,
    flags: Mapping[str, Any],
    environ: Mapping[str, str],
    *,
    defaults: Mapping[str, Mapping[str, Any]],
    required: bool,
) -> Settings:
    """Return the merged settings of all sources. Raises ConfigError.

    ``defaults`` has the host-specific defaults. If ``required`` is set, the file must exist.
    """
    merged = {section: dict(values) for section, values in defaults.items()}
    if required and not path.is_file():
        raise ConfigError(f"{path}: no such file; specify an existing file with --config")
    for file in _files(path):
        _merge(merged, cls, read_file(file), functools.partial(_locate_key, file))
    _merge(merged, cls, _from_environment(cls, environ), lambda key: f"environment, {key}")
    nested: dict[str, dict[str, Any]] = {}
    for dotted, value in flags.items():
        if value is not None:
            section, _, key = dotted.partition(".")
            nested.setdefault(section, {})[key] = value
    _merge(merged, cls, nested, lambda key: f"command line, {key}")
    for section, key in _CASE_INSENSITIVE:
        if isinstance(word := merged.get(section, {}).get(key), str):
            merged[section][key] = word.lower()
    try:
        return msgspec.convert(merged, cls, strict=False)  # accept a quoted number such as "7443"
    except msgspec.ValidationError as error:
        reason, _, key_path = str(error).partition(" - at `$.")
        raise ConfigError(f"{path}: {key_path.rstrip('`')}: {reason}" if key_path else f"{path}: {error}") from error


def _files(path: Path) -> Iterator[Path]:
    if path.is_file():
        yield path
    directory = path.with_suffix(".d")
    if directory.is_dir():
        yield from sorted(directory.glob("*.toml"))


def read_file(file: Path) -> dict[str, Any]:
    """Return the sections of a TOML file. Raises ConfigError with the line number and a suggested fix."""
    try:
        text = text_files.decode(file.read_bytes())
    except ValueError as error:
        raise ConfigError(f"{file}: {error}") from error
    try:
        settings = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        line, remedy = text_files.likely_mistake(text) or (None, "")
        raise ConfigError(f"{file}:{line}: {remedy}" if remedy else f"{file}: not valid TOML: {error}") from error
    worker = settings.get("worker")
    if text.startswith(f"{WRITTEN_BY_JOIN}\n") and isinstance(worker, dict) and "address" in worker:
        worker["joined_address"] = worker.pop("address")
    return settings


def as_toml(comment: str, sections: Mapping[str, Mapping[str, Any]]) -> str:
    """Return the text of a settings file. Unset values are omitted, because TOML has no null."""
    lines = [f"# {comment}"]
    for section, values in sections.items():
        lines += ["", f"[{section}]"]
        lines += [_toml_pair(key, value) for key, value in values.items() if value is not None]
    return "\n".join(lines) + "\n"


def _toml_pair(key: str, value: Any) -> str:
    return f"{key if key.isascii() and key.isidentifier() else _toml_value(key)} = {_toml_value(value)}"


def _toml_value(value: Any) -> str:
    if isinstance(value, Mapping):
        return "{" + ", ".join(_toml_pair(key, each) for key, each in value.items()) + "}"
    return json.dumps(value, ensure_ascii=False)  # JSON's strings, numbers and lists are valid in TOML


def _locate_key(file: Path, key: str) -> str:
    """Return FILE:LINE of the first line that starts with the key, or line 1 if there is none."""
    for number, line in enumerate(text_files.decode(file.read_bytes()).splitlines(), start=1):
        if line.strip().lstrip("[").split("=")[0].strip().rstrip("]").strip('"') == key:
            return f"{file}:{number}"
    return f"{file}:1"


def _from_environment(cls: type[msgspec.Struct], environ: Mapping[str, str]) -> dict[str, dict[str, Any]]:
    values: dict[str, dict[str, Any]] = {}
    for section, keys in _sections(cls).items():
        for key, kind in (keys or {}).items():
            text = environ.get(f"{ENVIRONMENT_PREFIX}{section.upper()}_{key.upper()}")
            if text is not None:
                values.setdefault(section, {})[key] = _parse(f"{section}.{key}", text, kind)
    return values


def _parse(key: str, text: str, kind: Any) -> Any:
    if kind is str:
        return text
    try:
        return msgspec.convert(msgspec.json.decode(text) if kind is not int else text, kind, strict=False)
    except (msgspec.ValidationError, msgspec.DecodeError) as error:
        raise ConfigError(f"environment, {key}: {error}") from error


def _sections(cls: type[msgspec.Struct]) -> dict[str, dict[str, Any] | None]:
    """Map each section to its keys and their types, or to None if it accepts any key (members)."""
    sections: dict[str, dict[str, Any] | None] = {}
    for field in msgspec.structs.fields(cls):
        is_section = isinstance(field.type, type) and issubclass(field.type, msgspec.Struct)
        sections[field.name] = {f.name: f.type for f in msgspec.structs.fields(field.type)} if is_section else None
    return sections


def _merge(into: dict[str, dict[str, Any]], cls: type[msgspec.Struct], layer: Mapping[str, Any], origin: Any) -> None:
    sections = _sections(cls)
    for section, values in layer.items():
        if section not in sections:
            raise ConfigError(f"{origin(section)}: unknown section [{section}]{_suggestion(section, sections)}")
        if not isinstance(values, Mapping):
            raise ConfigError(f"{origin(section)}: {section} must be a section: write [{section}] on a line of its own")
        keys = sections[section]
        for key, value in values.items():
            if keys is not None and key not in keys:
                raise ConfigError(f"{origin(key)}: unknown key {section}.{key}{_suggestion(key, keys)}")
            into.setdefault(section, {})[key] = value


def _suggestion(name: str, known: Mapping[str, Any]) -> str:
    close = difflib.get_close_matches(name, known, n=1)
    return f"; did you mean {close[0]}?" if close else f"; known: {', '.join(sorted(known))}"
