"""A Dockerfile with the options of one build. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping

from orchestr8.api.images.builds import COMMIT_ARG, LOCAL_DOCKER_HINT, ImageDetails, tcp_ports
from orchestr8.api.images.dockerfile.context_files import ContextFiles
from orchestr8.api.images.dockerfile.interpreter import BuildSource, DockerfileInterpreter
from orchestr8.api.images.dockerfile.plan import BuildPlan
from orchestr8.api.images.dockerfile.syntax import OPTIONS, Instruction, read_directives, split_instructions, suggest
from orchestr8.api.images.names import Reference
from orchestr8.errors import BadRequest

_STANDARD_SYNTAX = re.compile(r"(?:\S*/)?docker/dockerfile(?:-upstream)?(?:[:@].*)?")


class Dockerfile:
    """Raises BadRequest for a mistake that Docker also rejects. ``secrets`` are the IDs of the build's secrets.

    Nothing here limits the CPU time, so a daemon must use this class only in a limited child process.
    """

    def __init__(
        self, text: str, args: Mapping[str, str], target: str, architecture: str, secrets: Collection[str] = ()
    ) -> None:
        directives = read_directives(text := text.removeprefix("\ufeff"))
        if (escape := directives.get("escape", "\\")) not in ("\\", "`"):
            raise BadRequest(f"Dockerfile line {[*directives].index('escape') + 1}: the escape must be \\ or `")
        self._syntax_refusal = ""
        if not _STANDARD_SYNTAX.fullmatch(syntax := directives.get("syntax", "docker/dockerfile")):
            self._syntax_refusal = (
                f"Dockerfile line {[*directives].index('syntax') + 1}: Podman cannot run the frontend {syntax}: "
                f"remove the line, or {LOCAL_DOCKER_HINT}"
            )
        heading, stages = self._split_stages(text, escape)
        names = [_stage_name(each[0]) for each in stages]
        if target and target.lower() not in names:
            known = ", ".join(filter(None, names)) or "none"
            raise BadRequest(f"the Dockerfile has no stage named {target}; its named stages are: {known}")
        self._source = BuildSource(
            heading=heading,
            stages=stages,
            names=names,
            target=max(index for index, name in enumerate(names) if not target or name == target.lower()),
            args=args,
            secrets=secrets,
            architecture=architecture,
        )
        self._estimate = DockerfileInterpreter(self._source, BuildPlan((), None), None)

    def base_images(self) -> list[Reference]:
        """Return the images that the target stage needs."""
        return list(self._estimate.images)

    def details(self) -> ImageDetails:
        """Return what the file itself declares. A base image may add ports, volumes and a health check."""
        state = self._estimate.state
        return ImageDetails(
            architecture=self._source.architecture,
            ports=tcp_ports(list(state.ports)),
            volumes=tuple(sorted(state.volumes)),
            health_check=state.health.resolve(state.shell),
        )

    def commit_args(self, commit: str) -> dict[str, str]:
        """Return the commit's ID as an argument only if the file declares it, because it forces a new build."""
        is_wanted = commit and COMMIT_ARG in self._estimate.declared_args and COMMIT_ARG not in self._source.args
        return {COMMIT_ARG: commit} if is_wanted else {}

    def required_rewrite(self) -> str:
        """Name a construct that Podman builds correctly only after the rewrite, or return the empty string."""
        return next(iter(self._estimate.plan.rewrites), "")

    def check(self, context: ContextFiles) -> None:
        """Raise BadRequest if a source is missing, or if Podman cannot give Docker's result."""
        self._interpret(BuildPlan((), context), None)

    def rewrite(self, context: ContextFiles, bases: Mapping[str, bytes], podman_version: str) -> BuildPlan:
        """``bases`` maps the ``local_name`` of each base image to its configuration. Raises BadRequest."""
        version = tuple(int(each) for each in re.findall(r"\d+", podman_version)[:2])
        return self._interpret(BuildPlan(version, context), bases)

    def _interpret(self, plan: BuildPlan, bases: Mapping[str, bytes] | None) -> BuildPlan:
        if self._syntax_refusal:
            raise BadRequest(self._syntax_refusal)
        if refusals := DockerfileInterpreter(self._source, plan, bases).refusals:
            raise refusals[0]
        return plan

    def _split_stages(self, text: str, escape: str) -> tuple[list[Instruction], list[list[Instruction]]]:
        groups: list[list[Instruction]] = [[]]
        for each in split_instructions(text, escape):
            if each.keyword not in OPTIONS and not self._syntax_refusal:
                hint = suggest(each.keyword, OPTIONS) or f"; if it continues the previous line, end that with {escape}"
                raise each.error(f"{each.keyword[:40]} is not an instruction{hint}")
            if each.keyword == "FROM":
                groups.append([])
            elif len(groups) == 1 and each.keyword != "ARG" and not self._syntax_refusal:
                raise each.error(f"{each.keyword} must come after a FROM")
            groups[-1].append(each)
        if len(groups) == 1:
            raise BadRequest(self._syntax_refusal or "the Dockerfile has no FROM instruction")
        return groups[0], groups[1:]


def _stage_name(start: Instruction) -> str:
    words = start.rest.lower().split()
    if len(words) != 1 and (len(words) != 3 or words[1] != "as"):
        raise start.error("write FROM IMAGE or FROM IMAGE AS NAME; a comment needs its own line")
    return "".join(words[2:])
