"""Turns Podman's output for a BuildPlan into output about the user's Dockerfile, without secrets. Pure."""

from __future__ import annotations

import codecs
import dataclasses
import re
from collections.abc import Iterable

from orchestr8 import limits
from orchestr8.api.images.dockerfile.plan import BuildPlan, PlanStep
from orchestr8.api.images.dockerfile.syntax import Instruction, json_list

_STEP = re.compile(r"(?:\[(\d{1,6})/\d+\] )?STEP (\d{1,6})(?:/\d+)?: ")
_LINE = re.compile(r"(?<=[\r\n])")
_NOISE = re.compile(r"(?:\[\d+/\d+\] )?COMMIT\b.*|(?:--> )?[0-9a-f]{11,64}")
_ERROR = re.compile(r"Error: (?:building at STEP|resolving step|creating build container)")
_PENDING_CHARS = 4 * limits.BUILD_SECRETS_BYTES
_SECRET_CHARS_MIN = 4  # masking shorter text would reveal it by its context
_SHOWN_CHARS = 100


class BuildLog:
    """Filters the output of one build. ``stages`` is the result of ``logged_steps``."""

    def __init__(self, stages: list[list[PlanStep]], secrets: Iterable[bytes]) -> None:
        self._stages = stages
        lines = {line.strip() for each in secrets for line in each.decode(errors="replace").splitlines()}
        self._secrets = sorted((each for each in lines if len(each) >= _SECRET_CHARS_MIN), key=len, reverse=True)
        self._decode = codecs.getincrementaldecoder("utf-8")("replace").decode
        self._step: PlanStep | None = None
        self._shown: set[Instruction] = set()
        self._pending = self._error = ""
        self.was_killed = False  # Podman exits with 1 if the kernel has killed the first process of a step

    def feed(self, data: bytes) -> bytes:
        """Return the output to show. An incomplete line is held back, because it may end with a part of a secret."""
        text = self._pending + self._decode(data)
        for secret in self._secrets:
            text = text.replace(secret, "****")
        *lines, self._pending = _LINE.split(text)
        if len(self._pending) > _PENDING_CHARS:
            lines.append(self._pending[: -limits.BUILD_SECRETS_BYTES])
            self._pending = self._pending[-limits.BUILD_SECRETS_BYTES :]
        return "".join(map(self._translate, lines)).encode()

    def finish(self, *, has_failed: bool) -> tuple[bytes, str]:
        """Return the remaining output, and the failure with its line if Podman has reported one."""
        rest = self.feed(b"\n") if self._pending else b""
        if not (has_failed and self._error and self._step):
            return rest + self._error.encode(), ""
        step, origin = self._step, self._step.origin
        last_word = (json_list(step.text[step.text.find('["') :]) or [""])[-1]
        # Podman quotes the rewritten step, or dumps its parse tree, before the cause.
        end = "}: " if "resolving step" in self._error else f'{last_word}": '
        cause = self._error.rpartition(end)[2] if last_word or end == "}: " else self._error.split(end, 1)[-1]
        cause = " ".join(cause.replace("while running runtime: ", "").removeprefix("Error: ").split())
        return rest, origin.error(f"`{origin.text}` failed: {cause[-1000:]}").message

    def _translate(self, line: str) -> str:
        self.was_killed |= "container exited on killed" in line
        if (found := _STEP.search(line)) and (step := self._find_step(found, line)):
            before, self._error, self._step = self._error + line[: found.start()], "", step
            before += "\n" if before[-1:] not in "\n" else ""
            is_helper = self._stages[int(found[1] or 1) - 1][0].origin.keyword != "FROM"
            if is_helper or step.origin in self._shown:
                return before
            self._shown.add(step.origin)
            return f"{before}STEP {len(self._shown)} (line {step.origin.line}): {step.origin.text}\n"
        if self._error:
            self._error = (self._error + line)[-_PENDING_CHARS:]
        elif found := _ERROR.search(line):
            self._error = line[found.start() :]
            return line[: found.start()] + "\n" * bool(found.start())
        return "" if self._error or _NOISE.fullmatch(line.strip()) else line

    def _find_step(self, found: re.Match[str], line: str) -> PlanStep | None:
        """Return the step that a line announces, unless the line is the output of a RUN."""
        try:
            step = self._stages[int(found[1] or 1) - 1][int(found[2]) - 1]
        except IndexError:
            return None
        return step if line[found.end() :].startswith(step.text[:10]) else None


def logged_steps(plan: BuildPlan) -> list[list[PlanStep]]:
    """Return the steps of each stage, with only as much of their instructions as the log shows."""
    return [[PlanStep(step.text, _summarize(step.origin)) for step in stage.steps] for stage in plan.stages]


def _summarize(instruction: Instruction) -> Instruction:
    text = " ".join(instruction.text.split())
    text = text if len(text) <= _SHOWN_CHARS else f"{text[:_SHOWN_CHARS]}..."
    return dataclasses.replace(instruction, text=text, options=(), rest="", heredocs=())
