"""The state of a stage while its instructions are read. Pure."""

from __future__ import annotations

import dataclasses
import posixpath
from collections.abc import Callable, Collection

from orchestr8.api.images.builds import DEFAULT_SHELL, HealthConfig
from orchestr8.api.images.dockerfile.plan import GENERATED, BuildPlan, GeneratedFile, PlanStage, option_value
from orchestr8.api.images.dockerfile.syntax import Instruction
from orchestr8.api.images.dockerfile.words import expand


@dataclasses.dataclass(slots=True)
class InheritedState:
    """The settings that a stage passes on. ``variables`` has ARG and ENV, and ``env`` has only the latter.

    If the base image has not been read, ``is_estimate`` is set, and ``guessed`` names the variables that depend on it.
    """

    variables: dict[str, str] = dataclasses.field(default_factory=dict)
    env: dict[str, str] = dataclasses.field(default_factory=dict)
    workdir: str = "/"
    user: str = ""
    shell: tuple[str, ...] = DEFAULT_SHELL
    ports: set[str] = dataclasses.field(default_factory=set)
    volumes: set[str] = dataclasses.field(default_factory=set)
    health: HealthConfig = dataclasses.field(default_factory=HealthConfig)
    triggers: list[str] = dataclasses.field(default_factory=list)
    is_estimate: bool = False
    guessed: set[str] = dataclasses.field(default_factory=set)


@dataclasses.dataclass(slots=True, kw_only=True)
class StageWriter:
    """Writes the steps of one stage. ``find_source`` returns the stage or image that a ``from`` option names."""

    plan: BuildPlan
    output: PlanStage
    state: InheritedState
    instruction: Instruction
    secrets: Collection[str]
    find_source: Callable[[str], str | PlanStage]
    has_guessed: bool = False  # the current instruction uses a variable that the unread base image may set
    own_args: set[str] = dataclasses.field(default_factory=set)
    declared_args: dict[str, str] = dataclasses.field(default_factory=dict)  # as Podman knows them
    is_workdir_pending: bool = False

    def expand(self, word: str) -> str:
        return self.plan.count_value(expand(word, self.lookup, self.instruction.escape))

    def lookup(self, name: str) -> str | None:
        state = self.state
        self.has_guessed |= name in state.guessed or (state.is_estimate and name not in state.variables)
        return state.variables.get(name)

    def write(self, text: str, stage: PlanStage | None = None) -> None:
        self.plan.add_step(stage or self.output, text, self.instruction)

    def note_rewrite(self, construct: str) -> None:
        self.plan.rewrites.append(f"{construct} (Dockerfile line {self.instruction.line})")

    def add_helper_stage(self) -> PlanStage:
        self.plan.stages.append(stage := self.plan.start_stage("scratch", self.instruction))
        return stage

    def absolute(self, path: str) -> str:
        return "/" + posixpath.normpath(posixpath.join(self.state.workdir, path)).lstrip("/")

    def create_workdir(self) -> None:
        """Create the last WORKDIR now. Podman leaves that to the next COPY or RUN, which may choose another owner."""
        if self.is_workdir_pending and self.state.workdir != "/":
            self.plan.files["empty"] = GeneratedFile(is_directory=True)
            paths = self.plan.quote_paths("empty", f"{self.state.workdir}/")
            self.write(f"COPY --from={GENERATED} --chown={option_value(self.state.user or '0')} {paths}")
        self.is_workdir_pending = False
