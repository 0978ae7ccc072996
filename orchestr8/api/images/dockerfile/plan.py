"""The result of rewriting a Dockerfile: plain instructions that every supported Podman reads in the same way. Pure."""

from __future__ import annotations

import dataclasses
import hashlib
import json
import re

from orchestr8 import limits
from orchestr8.api.images.dockerfile.context_files import ContextFiles
from orchestr8.api.images.dockerfile.syntax import Instruction, UnsupportedSyntax
from orchestr8.api.images.names import Reference

GENERATED = "generated"  # the name of a second build context, which holds BuildPlan.files
HOST_PROGRAMS = "host-programs"  # the name of a build context with the builder's /usr
_NEWLINE = "ORCHESTR8_NEWLINE"  # a build argument, because a line of a Dockerfile cannot contain a newline
_LINE_BYTES = 65_000  # Podman 4 ignores a longer line and all that follows it
_PLAN_BYTES = 32 * limits.DOCKERFILE_BYTES


@dataclasses.dataclass(frozen=True, slots=True)
class GeneratedFile:
    """A directory, a symbolic link, a copy of a file in the context, or a file with the given content."""

    mode: int = 0o755
    is_directory: bool = False
    link: str = ""
    source: str = ""
    content: bytes = b""


@dataclasses.dataclass(frozen=True, slots=True)
class PlanStep:
    """A line for Podman, and the user's instruction that it stands for."""

    text: str
    origin: Instruction


@dataclasses.dataclass(slots=True, eq=False)
class PlanStage:
    """A stage for Podman, with the stages and the paths of the context that it reads.

    ``image`` is the base image that it starts from, directly or through other stages.
    """

    name: str
    image: str
    steps: list[PlanStep] = dataclasses.field(default_factory=list)
    needs: list[PlanStage] = dataclasses.field(default_factory=list)
    paths: list[str] = dataclasses.field(default_factory=list)
    downloads: bool = False


@dataclasses.dataclass(slots=True)
class BuildPlan:
    """The input of `podman build`. Without a ``context``, it only shows whether the Dockerfile can be built.

    ``bases`` holds the configurations of base images to create from existing layers, by ID. ``rewrites`` names what
    Podman alone gets wrong.
    """

    podman: tuple[int, ...]
    context: ContextFiles | None
    stages: list[PlanStage] = dataclasses.field(default_factory=list)
    files: dict[str, GeneratedFile] = dataclasses.field(default_factory=dict)
    bases: dict[str, bytes] = dataclasses.field(default_factory=dict)
    args: dict[str, str] = dataclasses.field(default_factory=dict)
    rewrites: list[str] = dataclasses.field(default_factory=list)
    needs_runtime_wrapper: bool = False
    needs_host_programs: bool = False
    is_cacheable: bool = True
    copied_bytes: int = 0
    _text_bytes: int = 0
    _value_bytes: int = 0
    _stage_count: int = 0

    def text(self) -> str:
        return "".join(f"{step.text}\n" for stage in self.stages for step in stage.steps)

    def start_stage(self, base: str | PlanStage, origin: Instruction) -> PlanStage:
        """Return a new stage, which the caller appends to ``stages`` after the stages that it needs."""
        self._stage_count += 1
        stage = PlanStage(f"stage-{self._stage_count}", base if isinstance(base, str) else base.image)
        self.add_step(stage, f"FROM {self.refer(stage, base)} AS {stage.name}", origin)
        return stage

    def refer(self, stage: PlanStage, source: str | PlanStage) -> str:
        """Return the name by which ``stage`` reads an image or another stage."""
        if isinstance(source, str):
            return source
        stage.needs.append(source)
        return source.name

    def add_step(self, stage: PlanStage, text: str, origin: Instruction) -> None:
        if f"${{{_NEWLINE}}}" in text:
            stage.steps.append(PlanStep(f"ARG {_NEWLINE}", origin))
        if text.rstrip().endswith("\\"):
            raise UnsupportedSyntax("Podman would join the next line to this one: remove the last backslash")
        size = len(text.encode())
        self._text_bytes += size
        if size > _LINE_BYTES or self._text_bytes > _PLAN_BYTES:
            raise UnsupportedSyntax("it is too long for Podman: move the text into a file, and COPY that file")
        stage.steps.append(PlanStep(text, origin))

    def count_value(self, value: str) -> str:
        """Return an expanded value. Raises ValueError before a short Dockerfile can fill a worker's memory."""
        self._value_bytes += len(value)
        if self._value_bytes > _PLAN_BYTES:
            raise ValueError(f"the Dockerfile expands to more than {_PLAN_BYTES >> 20} MiB")
        return value

    def quote(self, value: str) -> str:
        """Return a word that Podman expands to exactly this value."""
        if "\n" in value:
            self.args[_NEWLINE] = "\n"
        return '"' + re.sub(r'["$\\]', r"\\\g<0>", value).replace("\n", f"${{{_NEWLINE}}}") + '"'

    def quote_paths(self, *paths: str) -> str:
        return json_array(*(each if re.fullmatch(r"[^\"'$\\\n]*", each) else self.quote(each) for each in paths))

    def add_file(self, name: str, content: str, mode: int) -> str:
        """Add a file in a directory of its own, and return that directory."""
        if "/" in name or "\0" in name or name in ("", ".", ".."):
            raise ValueError(f"{name} is not a valid name for a here-document: use a word such as EOF")
        directory = short_digest(name, content, mode)
        self.files[directory] = GeneratedFile(is_directory=True)
        self.files[f"{directory}/{name}"] = GeneratedFile(mode, content=self.count_value(content).encode())
        return directory

    def digest_stage(self, stage: PlanStage) -> str:
        """Hash all that a stage is made from."""
        stages = [stage]
        for each in stages:
            stages += (other for other in each.needs if other not in stages)
        self.is_cacheable &= not any(each.downloads for each in stages)
        paths = sorted({path for each in stages for path in each.paths})
        texts = (step.text for each in stages for step in each.steps)
        return short_digest(*texts, *(map(self.context.digest, paths) if self.context else ()))


def local_name(image: Reference) -> str:
    """Return the key of a base image in a build."""
    return image.exact


def json_array(*items: str) -> str:
    return json.dumps(items, ensure_ascii=False)


def option_value(value: str) -> str:
    """Escape the value of an option, from which Podman removes backslashes twice."""
    if not value.isascii() or not value.isprintable() or "," in value:
        raise UnsupportedSyntax(f"Podman cannot read {value!r} in an option: use only ASCII, without commas")
    return re.sub(r"""[ "'$\\]""", r"\\\\\\\g<0>", value)


def short_digest(*parts: object) -> str:
    return hashlib.sha256(ascii(parts).encode()).hexdigest()[:24]
