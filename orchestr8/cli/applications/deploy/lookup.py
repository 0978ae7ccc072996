"""Find the application that was deployed from a directory, so that --name and --namespace need not be repeated."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Sequence
from pathlib import Path
from shlex import quote

from orchestr8.api.application import BuildOptions
from orchestr8.applications.names import object_name
from orchestr8.applications.objects import ApplicationOrigin
from orchestr8.applications.origin import dockerfile_name, replacement_error
from orchestr8.cli.applications.deploy.request import DeployRequest
from orchestr8.cli.applications.deploy.source_options import compose_path, recorded_path
from orchestr8.cli.applications.project_namespace import project_namespace
from orchestr8.cli.objects.workloads.applications import LiveApplication, find_application, list_applications
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.compose import COMPOSE_FILE_NAMES
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error

_RECORD, _RECORD_ENTRIES = "deployed", 200


def is_project(directory: Path, request: DeployRequest) -> bool:
    has_file = any((directory / each).is_file() for each in COMPOSE_FILE_NAMES)
    return bool(request.compose.files) or (has_file and not request.build.dockerfile)


def directory_name(directory: Path) -> str:
    return object_name(Path(os.path.normpath(directory.absolute())).name)


class ApplicationLookup:
    """The application with the default name and namespace always wins, so a script keeps its meaning.

    The writer of an Application can claim any directory. One in another namespace is therefore chosen only if this
    computer has recorded a deployment to it. So is a project, whose name may have been changed on purpose.
    """

    def __init__(self, cluster: Cluster, directory: Path, origin: ApplicationOrigin, request: DeployRequest) -> None:
        self._cluster = cluster
        self._directory = directory
        self._origin = origin
        self._request = request
        self._given_name = request.application.name
        self._is_project = is_project(directory, request)
        if self._is_project:
            self._implied_name = self._name_for(request.compose.files or (), request.env_files or ())
        else:
            self._implied_name = directory_name(directory)
        self._name = object_name(self._given_name) if self._given_name else self._implied_name
        self._namespace = project_namespace(cluster, self._name) if self._is_project else cluster.namespace

    def find(self) -> LiveApplication | None:
        """Raises Failure or Conflict if the user must choose."""
        stored = find_application(self._cluster, self._namespace, self._name)
        default = LiveApplication.parse(stored) if stored else None
        upload = default.spec.source.upload if default else None
        is_foreign = default and upload and upload.directory and not self._is_from_here(default)
        if (default is None or (is_foreign and not self._given_name)) and (matches := self._search()):
            return self._checked(self._choose(matches))
        # The leader decides whether another directory may replace it.
        return self._checked(default) if default and upload and self._fits(default) else None

    def is_default(self, app: LiveApplication) -> bool:
        return (app.name, app.namespace) == (self._name, self._namespace)

    def is_decided(self, app: LiveApplication) -> bool:
        """Return whether to name the application explicitly. A project's remembered files may have another name."""
        compose = app.spec.source.compose
        has_files = compose is not None and bool(compose.files or compose.env_files)
        return not self.is_default(app) or (has_files and self._is_from_here(app))

    def record(self) -> None:
        """Note the name and namespace that the command has given, for later commands with and without its files."""
        has_files = self._is_project and (self._request.compose.files or self._request.env_files)
        names = {self._implied_name, self._name_for((), ()) if has_files else self._implied_name}
        entries = self._cluster.read_record(_RECORD)
        wanted = ([self._origin.directory, each, self._name, self._namespace] for each in sorted(names))
        if added := [each for each in wanted if each not in entries]:
            self._cluster.write_record(_RECORD, [*entries, *added][-_RECORD_ENTRIES:])

    def _name_for(self, files: Sequence[str], env_files: Sequence[str]) -> str:
        from orchestr8.compose.files import Options, ProjectFiles

        paths = [str(compose_path(self._directory, each)) for each in files]
        with contextlib.suppress(Orchestr8Error):  # the file may need the remembered options
            if all(Path(each).is_file() for each in (*paths, *env_files)):  # a pipe can be read only once
                options = Options(paths, None, str(self._directory), env_files, (), os.environ)
                return object_name(ProjectFiles(options).name)
        return directory_name(self._directory)

    def _fits(self, app: LiveApplication) -> bool:
        """Return whether the command and the application agree on whether this is a Compose project."""
        source = app.spec.source
        if source.compose:
            return self._is_project or bool(source.compose.files and not self._request.build.dockerfile)
        has_dockerfile = bool(source.build and source.build.dockerfile)
        return not self._is_project or (has_dockerfile and self._request.compose.files is None)

    def _is_from_here(self, app: LiveApplication) -> bool:
        upload, origin = app.spec.source.upload, self._origin
        if upload and upload.repository and origin.repository:  # a CI runner has one directory for all repositories
            return upload.repository == origin.repository
        return upload is not None and upload.directory == origin.directory

    def _search(self) -> list[LiveApplication]:
        cluster, directory = self._cluster, self._origin.directory
        found = list_applications(cluster, cluster.explicit_namespace)
        if not found and not cluster.explicit_namespace:  # the user may be limited to some namespaces
            known = {cluster.namespace, *(each[-1] for each in cluster.read_record(_RECORD) if each[0] == directory)}
            found = [each for namespace in sorted(known) for each in list_applications(cluster, namespace)]
        return [
            each
            for each in found
            if (upload := each.spec.source.upload) and upload.directory == directory and self._is_from_here(each)
            if self._fits(each) and (not self._given_name or each.name == self._name) and not self._is_copy(each)
        ]

    def _is_copy(self, app: LiveApplication) -> bool:
        if app.namespace == self._cluster.namespace:
            return False
        from orchestr8.api.well_known import CLONE_OF

        with contextlib.suppress(NotFound, Forbidden):
            namespace = self._cluster.api.get(f"/api/v1/namespaces/{app.namespace}")
            return CLONE_OF in namespace["metadata"].get("annotations", {})
        return False

    def _choose(self, matches: list[LiveApplication]) -> LiveApplication:
        app, cluster = matches[0], self._cluster
        is_near = app.namespace == cluster.namespace and not app.spec.source.compose
        implied_name = self._implied_name if app.spec.source.compose else directory_name(self._directory)
        entry = [self._origin.directory, implied_name, app.name, app.namespace]
        if len(matches) == 1 and (is_near or entry in cluster.read_record(_RECORD)):
            echo(f"Updating {app.argument}, which was deployed from this directory", err=True)
            return app
        choices = " or ".join(f"`--name {quote(each.given_name)} -n {each.namespace}`" for each in matches)
        raise Failure(
            "nothing was deployed, because it is unclear which application this directory belongs to",
            f"add {choices}, or another --name for a new application",
            exit_code=2,
        )

    def _checked(self, app: LiveApplication) -> LiveApplication:
        """Raise Conflict if the command may be meant for a second application of the directory."""
        source, host, dockerfile = app.spec.source, self._request.application.host, self._request.build.dockerfile
        if self._given_name or host in app.spec.hosts or not self._is_from_here(app):
            return app
        has_other_host = bool(host and app.spec.hosts)
        has_other_file = dockerfile_name(dockerfile) != dockerfile_name((source.build or BuildOptions()).dockerfile)
        if self.is_default(app):
            is_doubtful = has_other_host and has_other_file
        else:
            files = tuple(
                recorded_path(self._directory, compose_path(self._directory, each))
                for each in self._request.compose.files or ()
            )
            has_other_files = source.compose is not None and files not in ((), source.compose.files)
            is_doubtful = has_other_host or has_other_files or bool(dockerfile and has_other_file)
        if is_doubtful:
            raise replacement_error(app.given_name, self._origin, app.spec.hosts)
        return app
