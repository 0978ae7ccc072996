"""Turn a Procfile into options of a release. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable

import msgspec
from msgspec.structs import replace

from orchestr8.api.application import WorkerSpec
from orchestr8.applications.objects import PROCFILE_PREFIX, SpecEdit
from orchestr8.applications.procfile import DEFAULT_RELEASE, read_procfile, shell_script
from orchestr8.applications.procfile_workers import is_worker
from orchestr8.applications.release_request import ReleaseRequest


class ProcfileOptions(msgspec.Struct, frozen=True):
    """``workers`` has only the new and changed ones. The other workers follow the application anyway."""

    release_command: str | None
    env: dict[str, str]
    workers: tuple[WorkerSpec, ...]
    warnings: tuple[str, ...] = ()

    def add_to(self, request: ReleaseRequest) -> ReleaseRequest:
        """The request's own release command and workers take precedence."""
        app = request.application
        edit = request.application.edit or SpecEdit()
        edited = {each.name for each in edit.workers} | {name for _, name in edit.removed_objects}
        if workers := [each for each in self.workers if each.name not in edited]:
            app = replace(app, edit=replace(edit, workers=(*edit.workers, *workers)))
        command = self.release_command if request.release_command is None else request.release_command
        return replace(request, application=replace(app, env=app.env | self.env), release_command=command)


def procfile_options(
    text: str, name_worker: Callable[[str], str], running: Iterable[WorkerSpec], release_command: str = ""
) -> ProcfileOptions:
    """A process that is already a worker stays one, whatever its name and command. Raises BadRequest.

    The Dockerfile's default never replaces the application's ``release_command``.
    """
    commands = read_procfile(text)
    if (default := commands.pop(DEFAULT_RELEASE, "")) and not release_command:
        commands.setdefault("release", default)
    live = {each.name: each for each in running}
    workers, env, skipped = [], {}, []
    for process in sorted(commands.keys() - {"web", "release"}):
        name = name_worker(process)
        if name not in live and not is_worker(process, commands[process]):
            skipped.append(process)
            continue
        # Workers inherit the application's variables, so a rollback restores their commands with the image.
        variable = f"{PROCFILE_PREFIX}{process.upper().replace('-', '_')}"
        env[variable] = shell_script(commands[process])
        command = ("sh", "-c", f'eval "${{{variable}:-sleep inf}}"')
        if (worker := live.get(name, WorkerSpec(name))).command != command:
            workers.append(replace(worker, command=command))
    return ProcfileOptions(commands.get("release"), env, tuple(workers), tuple(map(_skip_warning, skipped)))


def _skip_warning(process: str) -> str:
    return (
        f"the Procfile's `{process}` is not started, because it may be a one-off command. "
        f"If it should run all the time, rename it to `{process}-worker`"
    )
