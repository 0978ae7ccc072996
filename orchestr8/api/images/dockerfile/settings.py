"""Rewrites the instructions that set variables or the image's configuration. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable

from orchestr8.api.images.builds import DEFAULT_SHELL, HealthConfig
from orchestr8.api.images.dockerfile.plan import json_array
from orchestr8.api.images.dockerfile.stage import StageWriter
from orchestr8.api.images.dockerfile.syntax import UnsupportedSyntax, json_list
from orchestr8.api.machinery.durations import UNIT_NANOS, split_duration

_PORTS = re.compile(r"(?:.*:)?(\d{1,5})(?:-(\d{1,5}))?(?:/(tcp|udp|sctp)?)?")
_PORTS_PER_LINE = 5000
_DURATIONS = ("interval", "timeout", "start-period", "start-interval")


def set_variable(writer: StageWriter, name: str, value: str) -> None:
    writer.state.variables[name] = value
    writer.state.guessed.discard(name)
    if writer.has_guessed:
        writer.state.guessed.add(name)


def finish_image(writer: StageWriter) -> None:
    """Write the settings that come last, because Podman 4 discards what a RUN writes below a VOLUME."""
    state = writer.state
    ports = sorted(state.ports, key=lambda each: each.split("/")[::-1])  # Podman keeps a port's first protocol
    for start in range(0, len(ports), _PORTS_PER_LINE):
        writer.write(f"EXPOSE {' '.join(ports[start : start + _PORTS_PER_LINE])}")
    if state.volumes:
        writer.write(f"VOLUME {writer.plan.quote_paths(*sorted(state.volumes))}")
    for trigger in (each for each in state.triggers if "\n" not in each):  # Podman cannot store a here-document
        writer.write(f"ONBUILD {trigger}")


def _set_pairs(writer: StageWriter) -> None:
    instruction, words = writer.instruction, writer.instruction.words()
    is_legacy = "=" not in words[0]
    written = [instruction.rest.split(maxsplit=1)] if is_legacy else [each.split("=", 1) for each in words]
    for pair in (pair for pair in written if len(pair) < 2 or not pair[0]):
        raise ValueError(f"{'='.join(pair)} is not NAME=VALUE: add the missing part, or put the value in quotes")
    pairs = {writer.expand(name): writer.expand(value) for name, value in written}
    if instruction.keyword == "ENV":
        writer.state.env |= pairs
        for name, value in pairs.items():
            set_variable(writer, name, value)
    quote = writer.plan.quote
    writer.write(" ".join([instruction.keyword, *(f"{quote(name)}={quote(value)}" for name, value in pairs.items())]))


def _set_command(writer: StageWriter) -> None:
    instruction = writer.instruction
    if (command := json_list(instruction.rest)) is None:
        command = [*writer.state.shell, instruction.rest] if instruction.rest else []
        if writer.state.shell != DEFAULT_SHELL:
            writer.note_rewrite(f"{instruction.keyword} after SHELL")
    writer.write(f"{instruction.keyword} {json_array(*command)}")


def _set_shell(writer: StageWriter) -> None:
    if not (shell := json_list(writer.instruction.rest)):
        raise ValueError('SHELL needs a JSON array, such as ["/bin/bash", "-c"]')
    writer.state.shell = tuple(shell)
    writer.write(f"SHELL {json_array(*shell)}")


def _set_workdir(writer: StageWriter) -> None:
    writer.create_workdir()
    writer.state.workdir = writer.absolute(writer.expand(writer.instruction.rest))
    writer.write(f"WORKDIR {writer.plan.quote(writer.state.workdir)}")
    writer.is_workdir_pending = True
    if writer.state.user not in ("", "0", "root"):
        writer.create_workdir()


def _set_user(writer: StageWriter) -> None:
    writer.create_workdir()
    writer.state.user = writer.expand(writer.instruction.rest)
    writer.write(f"USER {writer.plan.quote(writer.state.user)}")


def _set_stop_signal(writer: StageWriter) -> None:
    writer.write(f"STOPSIGNAL {writer.plan.quote(writer.expand(writer.instruction.rest))}")


def _set_maintainer(writer: StageWriter) -> None:
    writer.write("MAINTAINER " + writer.instruction.rest.rstrip("\\"))


def _add_ports(writer: StageWriter) -> None:
    for word in (word for each in writer.instruction.rest.split() for word in writer.expand(each).split()):
        found = _PORTS.fullmatch(word.lower())
        if not found or not int(found[1]) <= int(found[2] or found[1]) <= 65535:
            raise ValueError(f"{word} is not a port: write one such as 8080, 53/udp or 7000-7010")
        numbers = range(int(found[1]), int(found[2] or found[1]) + 1)
        writer.state.ports.update(f"{number}/{found[3] or 'tcp'}" for number in numbers)


def _add_volumes(writer: StageWriter) -> None:
    written = json_list(writer.instruction.rest)
    for word in writer.instruction.rest.split() if written is None else written:
        if not (path := writer.expand(word.strip())):
            raise ValueError("the path of a VOLUME must not be empty")
        writer.state.volumes.add(path)


def _add_trigger(writer: StageWriter) -> None:
    instruction = writer.instruction
    if (keyword := instruction.rest.split()[0].upper()) in ("ONBUILD", "FROM", "MAINTAINER"):
        raise ValueError(f"ONBUILD cannot be followed by {keyword}")
    writer.state.triggers.append(instruction.rest + "".join(f"\n{x.content}{x.name}" for x in instruction.heredocs))


def _set_health_check(writer: StageWriter) -> None:
    instruction = writer.instruction
    kind, text = [*instruction.rest.split(maxsplit=1), ""][:2]
    if (kind.upper(), bool(text)) not in (("NONE", False), ("CMD", True)) or text == "[]":
        raise ValueError("write HEALTHCHECK [OPTIONS] CMD COMMAND, or HEALTHCHECK NONE")
    if text.endswith("\\"):
        raise UnsupportedSyntax("Podman would join the next line to this one: write the command as a JSON array")
    if not re.fullmatch("[0-9]{1,10}", retries := instruction.option("retries") or "0"):
        raise ValueError("--retries must be a whole number of at most 10 digits")
    nanos = {name: _parse_nanos(name, instruction.option(name) or "0") for name in _DURATIONS}
    test = ("CMD", *command) if (command := json_list(text)) else ("CMD-SHELL", text)
    fields = {name.replace("-", "_"): value for name, value in nanos.items()}
    writer.state.health = HealthConfig(test=test if text else None, retries=int(retries), **fields)
    if nanos.pop("start-interval"):  # Podman 4 lacks it, so Dockerfile.complete reports it
        writer.note_rewrite("HEALTHCHECK --start-interval")
    options = [f"--{name}={value}ns" for name, value in nanos.items() if value]
    options += [f"--retries={retries}"] if int(retries) else []
    writer.write(" ".join(["HEALTHCHECK", *options, instruction.rest]))


def _parse_nanos(name: str, text: str) -> int:
    if (parts := split_duration(text)) is None or text.startswith("-") or len(text) > 32:
        raise ValueError(f"--{name}={text} is not a duration: write one such as 30s or 1m30s")
    return sum(round(float(number) * UNIT_NANOS[unit]) for number, unit in parts)


SETTINGS: dict[str, Callable[[StageWriter], None]] = {
    "CMD": _set_command,
    "ENTRYPOINT": _set_command,
    "ENV": _set_pairs,
    "EXPOSE": _add_ports,
    "HEALTHCHECK": _set_health_check,
    "LABEL": _set_pairs,
    "MAINTAINER": _set_maintainer,
    "ONBUILD": _add_trigger,
    "SHELL": _set_shell,
    "STOPSIGNAL": _set_stop_signal,
    "USER": _set_user,
    "VOLUME": _add_volumes,
    "WORKDIR": _set_workdir,
}
