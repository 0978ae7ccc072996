"""Helpers that load a project with the real Docker Compose and normalise its result and ours for comparison."""

from __future__ import annotations

import json
import posixpath
import subprocess
from typing import Any

from orchestr8.compose import keys, shapes, values
from orchestr8.compose.files import Options
from orchestr8.compose.project import FROM_ENV_FILES, Project
from tests import ROOT

PROGRAM = ROOT / ".tmp" / "docker-compose" / "bin" / "docker-compose"
_SECTIONS = ("services", "networks", "volumes", "secrets", "configs")


class Refused(Exception):
    """Docker Compose rejected the project."""


def schema() -> dict[str, Any]:
    """Return the schema of Compose files that is built into the program."""
    program = PROGRAM.read_bytes()
    start = program.rindex(b"{", 0, program.index(b'"$id": "compose_spec.json"'))
    return json.JSONDecoder().raw_decode(program[start : start + 500_000].decode(errors="replace"))[0]


def config(options: Options, chosen: tuple[str, ...] = ()) -> dict[str, Any]:
    """Return the output of `docker compose config` in the current directory. Raises Refused."""
    assert PROGRAM.exists(), "`make test-packages` installs it"
    flags = {"-f": options.files, "--env-file": options.env_files, "--profile": options.profiles}
    flags |= {"-p": [options.name], "--project-directory": [options.directory]}
    words = [word for flag, given in flags.items() for each in given if each for word in (flag, each)]
    command = [PROGRAM, *words, "config", "--format", "json", *chosen]
    done = subprocess.run(command, env=dict(options.environ), capture_output=True, text=True, check=False)
    if done.returncode:
        raise Refused(done.stderr)
    return json.loads(done.stdout.replace("$$", "$"))  # the output is itself a Compose file, so it escapes $


def theirs(answer: dict[str, Any]) -> dict[str, Any]:
    """Normalise Docker's output, which uses the long syntax, with sizes and durations as numbers."""
    return _comparable(answer["name"], shapes.long_form(answer, keys.FILE))


def ours(project: Project) -> dict[str, Any]:
    model = {section: dict(getattr(project, section)) for section in _SECTIONS}
    for name, service in project.services.items():
        commands = {key: service[key] for key in ("command", "entrypoint") if isinstance(service.get(key), str)}
        model["services"][name] = service | {key: values.words(line)[0] for key, line in commands.items()}
        model["services"][name]["environment"] = service[FROM_ENV_FILES] | service["environment"]
    return _comparable(project.name, model)


def _comparable(project: str, model: dict[str, Any]) -> dict[str, Any]:
    """Drop unsupported keys, and fill in defaults that only one side writes."""
    result = {"name": project} | {key: _done(model.get(key, {}), keys.FILE[key]) for key in _SECTIONS}
    for section in _SECTIONS[1:]:
        for name, each in result[section].items():
            each.setdefault("name", name if each.get("external") else f"{project}_{name}")
            if "environment" in each:
                each.pop("content", None)
    for service in result["services"].values():
        for key in ("env_file", "label_file"):
            service.pop(key, None)
        service["build"] = "build" in service
        service["environment"] = {key: text for key, text in service.get("environment", {}).items() if text is not None}
        service["labels"] = {key: text or "" for key, text in service.get("labels", {}).items()}
        service["extra_hosts"] = sorted(service.get("extra_hosts", ()))
        for section, directory in (("secrets", keys.SECRETS_DIR), ("configs", keys.CONFIGS_DIR)):
            service[section] = [each | {"target": keys.target_of(each, directory)} for each in service.get(section, ())]
        for mount in service.get("volumes", ()):
            mount["source"] = posixpath.normpath(mount.get("source") or ".")
        for request in service.get("deploy", {}).get("resources", {}).get("reservations", {}).get("devices", ()):
            request["count"] = request.get("count", "-1").replace("all", "-1")
    return _without_defaults(result)


def _done(value: Any, shape: Any) -> Any:
    while isinstance(shape, shapes.Short | shapes.Required):
        shape = shape.shape
    if isinstance(shape, shapes.ListOf):
        return [_done(item, shape.item) for item in value]
    if isinstance(shape, shapes.MapOf):
        return {name: _done(item, shape.item) for name, item in value.items()}
    if not isinstance(shape, dict):
        return value
    known = {
        key: item for key, item in value.items() if key in shape and not isinstance(shape[key], shapes.UnsupportedKey)
    }
    return {key: _done(item, shape[key]) for key, item in known.items()}


def _without_defaults(value: Any, above: str = "") -> Any:
    if isinstance(value, list):
        return [_without_defaults(item) for item in value]
    if not isinstance(value, dict) or above in ("environment", "labels"):
        return value
    fields = {key: _without_defaults(item, key) for key, item in value.items()}
    return {
        key: item
        for key, item in fields.items()
        if above == "networks"
        or (item == [] and key in ("command", "entrypoint"))
        or not (item in (None, "", [], {}) or item is False or (key, item) == ("create_host_path", True))
    }
