"""Reads the stages that a target needs, in order, and writes a BuildPlan. Pure.

Source: BuildKit's dockerfile2llb/convert.go.
"""

from __future__ import annotations

import contextlib
import copy
import dataclasses
import functools
import hashlib
import json
import re
from collections.abc import Collection, Iterator, Mapping

import msgspec

from orchestr8.api.images.builds import DEFAULT_SHELL, LOCAL_DOCKER_HINT, read_run_config
from orchestr8.api.images.dockerfile.copy_steps import rewrite_copy
from orchestr8.api.images.dockerfile.plan import BuildPlan, PlanStage, local_name
from orchestr8.api.images.dockerfile.run_steps import rewrite_run
from orchestr8.api.images.dockerfile.settings import SETTINGS, finish_image, set_variable
from orchestr8.api.images.dockerfile.stage import InheritedState, StageWriter
from orchestr8.api.images.dockerfile.syntax import OPTIONS, Instruction, UnsupportedSyntax, split_instructions, suggest
from orchestr8.api.images.dockerfile.words import expand
from orchestr8.api.images.names import InvalidImageName, Reference, parse
from orchestr8.errors import BadRequest

_REWRITES = {**SETTINGS, "ADD": rewrite_copy, "COPY": rewrite_copy, "RUN": rewrite_run}
_DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "NO_PROXY", "ALL_PROXY")
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
_MODIFIER = re.compile(r"\$\{\w+(?:[-+?#%/]|:\?)")
_WRITABLE_VOLUMES_SINCE = (5, 2)
_NOT_EXPANDED = ("RUN", "CMD", "ENTRYPOINT", "HEALTHCHECK")


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class BuildSource:
    """A parsed Dockerfile with the options of its build. Each stage starts with its FROM."""

    heading: list[Instruction]
    stages: list[list[Instruction]]
    names: list[str]
    target: int
    args: Mapping[str, str]
    secrets: Collection[str]
    architecture: str


class DockerfileInterpreter:
    """``bases`` has the configuration of each base image, or is None for an estimate. Raises BadRequest.

    Instructions that only Docker can build are collected in ``refusals``.
    """

    def __init__(self, source: BuildSource, plan: BuildPlan, bases: Mapping[str, bytes] | None) -> None:
        self._source, self._bases = source, bases
        self.plan = plan
        self.images: dict[Reference, None] = {}
        self.declared_args: set[str] = set()
        self.refusals: list[BadRequest] = []
        self._finished: dict[int, StageWriter] = {}
        platform = {"OS": "linux", "ARCH": source.architecture, "PLATFORM": f"linux/{source.architecture}"}
        platform |= {"VARIANT": "", "OSVERSION": ""}
        automatic = {side + key: value for side in ("BUILD", "TARGET") for key, value in platform.items()}
        automatic["TARGETSTAGE"] = source.names[source.target] or "default"
        self._globals = {name: source.args.get(name, value) for name, value in automatic.items()}
        for name in (name for name in source.args if name.upper() in _PROXIES):
            plan.args |= dict.fromkeys((name.upper(), name.lower()), source.args[name])
        for instruction in source.heading:
            self._read_global_args(instruction)
        target = self._read_stage(source.target)
        with self._explained(target.instruction):
            finish_image(target)
        self.state = target.state

    @contextlib.contextmanager
    def _explained(self, instruction: Instruction, *, can_skip: bool = True) -> Iterator[None]:
        try:
            if instruction.keyword not in _NOT_EXPANDED and _MODIFIER.search(instruction.text):
                self.plan.rewrites.append(f"this variable modifier (Dockerfile line {instruction.line})")
            yield
        except UnsupportedSyntax as error:
            self.refusals.append(instruction.error(f"{error}, or {LOCAL_DOCKER_HINT}"))
            if not can_skip:
                raise self.refusals[-1] from error
        except InvalidImageName as error:
            raise instruction.error(
                error.message.replace("Failed to apply default image tag", "invalid image")
            ) from error
        except (ValueError, msgspec.DecodeError) as error:
            raise instruction.error(str(error)) from error
        except RecursionError:
            raise instruction.error("its stages or variables are nested too deeply") from None

    def _read_global_args(self, instruction: Instruction) -> None:
        with self._explained(instruction):
            for name, equals, default in (each.partition("=") for each in instruction.words()):
                self.declared_args.add(name)
                if name in self._source.args:
                    self._globals[name] = self._source.args[name]
                elif equals:
                    self._globals[name] = self.plan.count_value(expand(default, self._globals.get, instruction.escape))

    def _read_stage(self, index: int) -> StageWriter:
        if index in self._finished:
            return self._finished[index]
        start, *instructions = self._source.stages[index]
        with self._explained(start, can_skip=False):
            writer = self._start_stage(index, start)
        with self._explained(start):
            self._check_platform(writer)
        triggers, writer.state.triggers = writer.state.triggers, []
        inherited = (
            dataclasses.replace(each, line=start.line) for text in triggers for each in split_instructions(text)
        )
        for writer.instruction in (*inherited, *instructions):
            with self._explained(writer.instruction):
                self._read_instruction(writer)
        with self._explained(writer.instruction):
            writer.create_workdir()
        self.plan.stages.append(writer.output)
        self._finished[index] = writer
        return writer

    def _start_stage(self, index: int, start: Instruction) -> StageWriter:
        name = expand(start.rest.split()[0], self._globals.get, start.escape)
        if not name:
            raise ValueError("the name of the image is empty: declare its ARG before the first FROM, with a value")
        base: str | PlanStage
        if (parent := self._find_stage(name, index)) is not None:
            base, state = self._read_stage(parent).output, copy.deepcopy(self._read_stage(parent).state)
        else:
            base, state = self._read_image(name)
        return StageWriter(
            plan=self.plan,
            output=self.plan.start_stage(base, start),
            state=state,
            instruction=start,
            secrets=self._source.secrets,
            find_source=functools.partial(self._find_source, index),
        )

    def _check_platform(self, writer: StageWriter) -> None:
        _check_options(writer.instruction)
        platform = expand(writer.instruction.option("platform"), self._globals.get, writer.instruction.escape)
        wanted, own = platform.lower().removeprefix("linux").strip("/").partition("/")[0], self._source.architecture
        if wanted and _ARCHITECTURES.get(wanted, wanted) != own:
            raise UnsupportedSyntax(f"the build is for linux/{own} and cannot emulate {platform}: remove --platform")

    def _find_stage(self, name: str, before: int) -> int | None:
        return next((each for each in reversed(range(before)) if self._source.names[each] == name.lower()), None)

    def _find_source(self, index: int, written: str) -> str | PlanStage:
        name = expand(written, self._globals.get)
        found = int(name) if name.isdecimal() else self._find_stage(name, index)
        if found is None and name.lower() not in self._source.names[index + 1 :]:
            if name != "scratch":
                return self._read_image(name)[0]
            self.plan.stages.append(empty := self.plan.start_stage(name, self._source.stages[index][0]))
            return empty
        if found is None or found >= index:
            raise ValueError(f"the stage {name} must be defined before the stage that reads it")
        return self._read_stage(found).output

    def _read_image(self, name: str) -> tuple[str, InheritedState]:
        """Return the ID and the settings of a base image."""
        env = {"PATH": _DEFAULT_PATH}
        if name == "scratch":
            return name, InheritedState(variables=dict(env), env=env)
        self.images[image := parse(name)] = None
        if self._bases is None:
            return image.exact, InheritedState(is_estimate=True)
        if (configuration := self._bases.get(local_name(image))) is None:
            raise UnsupportedSyntax(f"an ONBUILD of the base image reads {name}: add a COPY --from={name} of your own")
        config = read_run_config(configuration)
        env |= dict(each.partition("=")[::2] for each in config.env or ())
        state = InheritedState(dict(env), env, config.working_dir or "/", config.user, config.shell or DEFAULT_SHELL)
        state.volumes, state.triggers = set(config.volumes or ()), list(config.on_build or ())
        if state.triggers or (state.volumes and self.plan.podman < _WRITABLE_VOLUMES_SINCE):
            document = json.loads(configuration)
            document["config"] |= {"Volumes": None, "OnBuild": None}
            configuration = json.dumps(document).encode()
            self.plan.bases[hashlib.sha256(configuration).hexdigest()] = configuration
        return hashlib.sha256(configuration).hexdigest(), state

    def _read_instruction(self, writer: StageWriter) -> None:
        instruction, writer.has_guessed = writer.instruction, False
        if instruction.keyword != "ARG" and instruction.keyword not in _REWRITES:
            raise UnsupportedSyntax(f"{instruction.keyword} is not a standard instruction: remove it")
        if not instruction.rest and instruction.keyword not in ("CMD", "ENTRYPOINT"):
            raise ValueError(f"{instruction.keyword} needs an argument")
        _check_options(instruction)
        for name in writer.state.variables.keys() - writer.state.env.keys() - writer.own_args:
            if instruction.keyword == "RUN" or (instruction.keyword != "ARG" and name in instruction.text):
                writer.note_rewrite(f"the inherited ARG {name}")
                writer.own_args.add(name)
        try:
            _REWRITES.get(instruction.keyword, self._declare_args)(writer)
        except ValueError:
            if not writer.has_guessed:  # otherwise the base image may make the instruction valid
                raise

    def _declare_args(self, writer: StageWriter) -> None:
        for name, equals, default in (each.partition("=") for each in writer.instruction.words()):
            if not name:
                raise ValueError("write ARG NAME or ARG NAME=VALUE, without spaces around the =")
            self.declared_args.add(name)
            value = self._source.args.get(name)
            if value is None:
                value = writer.expand(default) if equals else self._globals.get(name)
            if value is not None:
                set_variable(writer, name, value)
                writer.own_args.add(name)


def _check_options(instruction: Instruction) -> None:
    known = [f"--{each}" for each in OPTIONS[instruction.keyword]]
    for name in (f"--{name}" for name, _ in instruction.options if f"--{name}" not in known):
        raise UnsupportedSyntax(f"{instruction.keyword} has no option {name}{suggest(name, known)}: correct it")
