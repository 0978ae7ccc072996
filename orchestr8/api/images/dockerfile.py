"""Finds a Dockerfile's base images, ports and volumes, and syntax that a node's Podman lacks. Pure.

Podman interprets the file. Isolation does not depend on this parser: an image that it overlooks is unavailable to the
build. Source: Docker's Dockerfile reference.
"""

from __future__ import annotations

import dataclasses
import json
import re
from collections.abc import Collection, Iterator, Mapping

from orchestr8.api.images.builds import LOCAL_HINT, HealthConfig, ImageDetails, tcp_ports
from orchestr8.api.images.names import InvalidImageName, Reference, parse
from orchestr8.api.machinery.durations import UNIT_NANOS, split_duration
from orchestr8.errors import BadRequest

_WORD = re.compile(r"""(?:"[^"]*"|'[^']*'|\S)+""")
_QUOTED = re.compile(r""""([^"]*)"|'([^']*)'""")
_HEREDOC = re.compile(r"""\d*<<-?(["']?)([A-Za-z_][\w.-]*)\1""")
_VARIABLE = re.compile(r"\$(?:(\w+)|\{(\w+)(?::?([-+])([^${}]*))?\})")
_SOURCE = re.compile(r"(?:--from=|--mount=(?:\S*,)?from=)([^,]+)")
_BACKTICK_ESCAPE = re.compile(r"(?:#.*\n)*#\s*escape\s*=\s*`", re.IGNORECASE)
_EXPANDED_CHARS, _NESTING = 1024, 4
# The first Podman version that supports each construct.
_HEREDOC_SINCE = (4, 8)
_BIND_CACHE_SINCE = (5, 4)
_FLAGS_SINCE = {"--checksum": (4, 8), "--exclude": (5, 3), "--parents": (5, 5), "--link": (5, 6)}


@dataclasses.dataclass(frozen=True, slots=True)
class _Instruction:
    lines: range
    keyword: str
    flags: list[str]
    words: list[str]
    has_heredoc: bool


@dataclasses.dataclass(slots=True)
class _BuildStage:
    """A stage. ``sources`` has each stage or image that it reads, as written and expanded, starting with its base."""

    name: str
    variables: dict[str, str] = dataclasses.field(default_factory=dict)
    sources: list[tuple[_Instruction, str, str]] = dataclasses.field(default_factory=list)
    ports: list[str] = dataclasses.field(default_factory=list)
    volumes: list[str] = dataclasses.field(default_factory=list)
    health: HealthConfig = dataclasses.field(default_factory=HealthConfig)
    shell: tuple[str, ...] = ()


class Dockerfile:
    """A Dockerfile with its build arguments applied. Raises BadRequest."""

    def __init__(
        self, text: str, args: Mapping[str, str], target: str, architecture: str, secrets: Collection[str] = ()
    ) -> None:
        self.args, self.target, self.secrets = args, target, secrets
        self._text, self._args, self._architecture = text, args, architecture
        platform = {"OS": "linux", "ARCH": architecture, "PLATFORM": f"linux/{architecture}"}
        self._globals = {side + key: value for side in ("BUILD", "TARGET") for key, value in platform.items()}
        self._instructions = list(_split_instructions(text))
        self._stages: list[_BuildStage] = []
        self._indexes: dict[str, int] = {}
        for each in self._instructions:
            self._read_instruction(each)
        if not self._stages:
            raise BadRequest("the Dockerfile has no FROM instruction")
        if target and target.lower() not in self._indexes:
            names = ", ".join(each.name for each in self._stages if each.name) or "none"
            raise BadRequest(f"the Dockerfile has no stage named {target}; its named stages are: {names}")
        self._target = self._indexes[target.lower()] if target else len(self._stages) - 1

    def base_images(self) -> list[Reference]:
        """Return the images that the target stage needs."""
        return list(dict.fromkeys(image for _, _, image in self._image_uses()))

    def with_local_names(self) -> str:
        """Return the text with each base image replaced by its ``local_name``."""
        lines = self._text.split("\n")
        for instruction, written, image in self._image_uses():
            before = r"(?<!\S)" if instruction.keyword == "FROM" else "(?<=from=)"
            for index in instruction.lines:
                pattern = rf"{before}{re.escape(written)}(?![^\s,\\])"
                lines[index], count = re.subn(pattern, local_name(image), lines[index], count=1)
                if count:
                    break
        return "\n".join(lines)

    def details(self) -> ImageDetails:
        """Return what the file itself declares. A base image may add ports, volumes and a health check."""
        stage = self._stages[self._target]
        volumes = tuple(sorted(set(stage.volumes)))
        ports, check = tcp_ports(stage.ports), stage.health.resolve(stage.shell)
        return ImageDetails(architecture=self._architecture, ports=ports, volumes=volumes, health_check=check)

    def check_syntax(self, podman_version: str) -> None:
        """Raise BadRequest if this version of Podman would reject or misread an instruction."""
        version = _parse_version(podman_version)
        for each in self._instructions:
            flags = (flag.partition("=")[0] for flag in each.flags)
            missing = [f"{each.keyword} {flag}" for flag in flags if version < _FLAGS_SINCE.get(flag, ())]
            if each.has_heredoc and version < _HEREDOC_SINCE:
                missing.append("here-documents")
            if missing:
                problem = f"the node's Podman {podman_version} does not support {missing[0]}"
                raise _line_error(each, f"{problem}. Rewrite the line, or {LOCAL_HINT}")

    def is_cacheable(self, podman_version: str) -> bool:
        """Return False if this Podman would reuse a step although the files that it bind-mounts have changed."""
        mounts = (flag for each in self._instructions for flag in each.flags if flag.startswith("--mount="))
        has_bind = any("type=bind" in each or "type=" not in each for each in mounts)
        return not has_bind or _parse_version(podman_version) >= _BIND_CACHE_SINCE

    def _read_instruction(self, instruction: _Instruction) -> None:
        keyword, words = instruction.keyword, instruction.words
        if keyword == "FROM":
            self._start_stage(instruction)
            return
        stage = self._stages[-1] if self._stages else _BuildStage("", self._globals)
        if keyword in ("ARG", "ENV"):
            if keyword == "ENV" and words and "=" not in words[0]:
                words = [f"{words[0]}={' '.join(words[1:])}"]
            for name, equals, written in (each.partition("=") for each in words):
                value = _expand(written, stage.variables) if equals else self._globals.get(name, "")
                stage.variables[name] = self._args.get(name, value) if keyword == "ARG" else value
        elif keyword == "EXPOSE":
            stage.ports += _expand(" ".join(words), stage.variables).split()
        elif keyword == "HEALTHCHECK":
            stage.health = _read_health_check(instruction)
        elif keyword == "SHELL":
            stage.shell = _json_list(" ".join(words))
        elif keyword == "VOLUME":
            stage.volumes += re.findall(r"[^\s,\[\]]+", _expand(" ".join(words), stage.variables))
        for found in filter(None, map(_SOURCE.match, instruction.flags)):
            stage.sources.append((instruction, found[1], _expand(found[1], self._globals | stage.variables)))

    def _start_stage(self, instruction: _Instruction) -> None:
        if not (words := instruction.words):
            raise _line_error(instruction, "FROM needs the name of an image")
        base = _expand(words[0], self._globals)
        stage = _BuildStage(words[2].lower() if len(words) > 2 else "", sources=[(instruction, words[0], base)])
        if base.lower() in self._indexes:
            parent = self._stages[self._indexes[base.lower()]]
            stage.variables, stage.ports, stage.volumes = {**parent.variables}, [*parent.ports], [*parent.volumes]
            stage.health, stage.shell = parent.health, parent.shell
        for name in filter(None, (stage.name, str(len(self._stages)))):
            self._indexes.setdefault(name, len(self._stages))
        self._stages.append(stage)

    def _image_uses(self) -> Iterator[tuple[_Instruction, str, Reference]]:
        needed = {self._target}
        for index in filter(needed.__contains__, range(self._target, -1, -1)):
            for instruction, written, source in self._stages[index].sources:
                if (earlier := self._indexes.get(source.lower(), index)) < index:
                    needed.add(earlier)
                elif source != "scratch":
                    try:
                        yield instruction, written, parse(source)
                    except InvalidImageName as error:
                        raise _line_error(instruction, error.message) from error


def local_name(image: Reference) -> str:
    """Return a base image's name in the build cache. Copying an image changes its digest, so that becomes a tag."""
    return f"{image.name}:{image.digest.replace(':', '-')[:128] or image.tag}"


def _json_list(text: str) -> tuple[str, ...]:
    try:
        return tuple(map(str, json.loads(text))) if text.startswith("[") else ()
    except (ValueError, RecursionError):
        return ()


def _read_health_check(instruction: _Instruction) -> HealthConfig:
    if len(instruction.words) < 2:
        return HealthConfig()
    options = dict(flag[2:].partition("=")[::2] for flag in instruction.flags)
    durations = {
        name.replace("-", "_"): sum(int(float(number) * UNIT_NANOS[unit]) for number, unit in parts)
        for name in ("interval", "timeout", "start-period", "start-interval")
        if (parts := split_duration(options.get(name, "")))
    }
    text, retries = " ".join(instruction.words[1:]), options.get("retries", "")
    test = ("CMD", *command) if (command := _json_list(text)) else ("CMD-SHELL", text)
    return HealthConfig(test=test, retries=int(retries) if retries.isdecimal() else 0, **durations)


def _parse_version(text: str) -> tuple[int, ...]:
    return tuple(int(each) for each in re.findall(r"\d+", text)[:2])


def _line_error(instruction: _Instruction, problem: str) -> BadRequest:
    return BadRequest(f"Dockerfile line {instruction.lines.start + 1}: {problem}")


def _split_instructions(text: str) -> Iterator[_Instruction]:
    escape = "`" if _BACKTICK_ESCAPE.match(text) else "\\"
    lines, joined, first = enumerate(text.split("\n")), "", 0
    for index, line in lines:
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        first = first if joined else index
        joined += line.rstrip().removesuffix(escape)
        if line.rstrip().endswith(escape):
            continue
        keyword, *words = _WORD.findall(joined)
        keyword, joined = keyword.upper(), ""
        flag_count = next((at for at, word in enumerate(words) if not word.startswith("--")), len(words))
        heredocs = list(filter(None, map(_HEREDOC.fullmatch, words))) if keyword in ("RUN", "COPY", "ADD") else []
        for heredoc in heredocs:
            for _, content in lines:
                if content.lstrip("\t") == heredoc[2]:
                    break
        yield _Instruction(range(first, index + 1), keyword, words[:flag_count], words[flag_count:], bool(heredocs))


def _expand(word: str, variables: Mapping[str, str]) -> str:
    def substitute(found: re.Match[str]) -> str:
        value = variables.get(found[1] or found[2], "")[:_EXPANDED_CHARS]
        return (found[4] if value else "") if found[3] == "+" else value or found[4] or ""

    word = _QUOTED.sub(r"\1\2", word)
    for _ in range(_NESTING):
        word = _VARIABLE.sub(substitute, word[:_EXPANDED_CHARS])
    return word
