"""A client of the Docker Engine on this host. It has no method that deletes anything.

Source: Docker Engine API 1.41. Paths carry no version, because newer engines reject old ones.
"""

from __future__ import annotations

import contextlib
import functools
import http.client
import os
import posixpath
import shutil
import socket
import tarfile
from collections.abc import Iterator
from http import HTTPStatus
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import quote

import msgspec

from orchestr8.cli.output.failures import UNREACHABLE, Failure
from orchestr8.compose.from_docker import traefik_config
from orchestr8.compose.from_docker.containers import (
    ContainerFiles,
    DockerContainer,
    DockerImage,
    DockerInventory,
    DockerRestartPolicy,
    DockerVolume,
)
from orchestr8.util.listening_sockets import listening_sockets

T = TypeVar("T")
_DEFAULT_HOST = "unix:///var/run/docker.sock"
_REQUEST_SECONDS = 120.0
_SAVE_SECONDS = 3_600.0  # Docker sends nothing until it has assembled the whole archive
_CONFIG_BYTES_MAX, _CONFIG_FILES_MAX = 2**20, 500


class DockerRefused(Failure):
    """Docker has responded with an error."""

    def __init__(self, message: str, status: int) -> None:
        super().__init__(f"Docker: {message}")
        self.status = status


def local_socket() -> str:
    host = os.environ.get("DOCKER_HOST") or _DEFAULT_HOST
    if not host.startswith("unix://"):
        raise Failure(f"DOCKER_HOST is {host}, but Docker must run on this host", "run this command on Docker's host")
    return host.removeprefix("unix://")


class EngineClient:
    """Every method raises Failure. Each request has its own connection, so threads can share a client."""

    def __init__(self, socket_path: str) -> None:
        self.socket_path = socket_path

    def inventory(self, project: str) -> DockerInventory:
        options = self._get("/info", dict[str, Any]).get("SecurityOptions") or ()
        if {"name=userns", "name=rootless"} & set(options):
            raise Failure(
                "Docker is rootless or uses userns-remap, so the copied files would have the wrong owners",
                "run `orchestr8 compose up`, and move the data with the application's own dump and restore",
            )
        containers = tuple(
            each.with_files(traefik_config.read_files(each, functools.partial(self._config_files, each.id)))
            for each in self.containers()
        )
        own = [each for each in containers if each.belongs_to(project)]
        volumes = {name for each in own for name in each.volume_names}
        return DockerInventory(
            containers=containers,
            volumes={name: self._get(f"/volumes/{quote(name)}", DockerVolume) for name in volumes},
            images={name: self._get(f"/images/{name}/json", DockerImage) for name in {each.image for each in own}},
        )

    def containers(self) -> tuple[DockerContainer, ...]:
        listed = self._get("/containers/json?all=1", list[dict[str, Any]])
        return tuple(filter(None, (self.container(each["Id"]) for each in listed)))

    def container(self, container_id: str) -> DockerContainer | None:
        try:
            return self._get(f"/containers/{container_id}/json", DockerContainer)
        except DockerRefused as error:
            if error.status == HTTPStatus.NOT_FOUND:
                return None
            raise

    def volume_names(self) -> set[str]:
        return {each["Name"] for each in self._get("/volumes", dict[str, Any]).get("Volumes") or ()}

    def set_restart_policy(self, container_id: str, policy: DockerRestartPolicy) -> None:
        named = msgspec.structs.replace(policy, name=policy.name or "no")  # Docker reads "" as "unchanged"
        with self._request("POST", f"/containers/{container_id}/update", {"RestartPolicy": named}):
            pass

    def stop(self, container: DockerContainer) -> None:
        """Stop a container with its own signal and grace period, and wait until it has stopped."""
        seconds = _REQUEST_SECONDS + max(container.config.stop_timeout or 0, 0)
        with self._request("POST", f"/containers/{container.id}/stop", seconds=seconds):
            pass

    def start(self, container_id: str) -> None:
        with self._request("POST", f"/containers/{container_id}/start"):
            pass

    def save_image(self, image_id: str, path: Path) -> None:
        with (
            path.open("wb") as file,
            self._request("GET", f"/images/{image_id}/get", seconds=_SAVE_SECONDS) as response,
        ):
            shutil.copyfileobj(response, file)

    def _config_files(self, container_id: str, path: str) -> ContainerFiles:
        """Return the YAML and TOML files at or below a path, as the container sees them. It need not be running."""
        files: ContainerFiles = {}
        try:
            with (
                self._request("GET", f"/containers/{container_id}/archive?path={quote(path)}") as response,
                tarfile.open(fileobj=response, mode="r|") as archive,
            ):
                for member in archive:
                    name = posixpath.normpath(posixpath.join(posixpath.dirname(path), member.name))
                    if len(files) > _CONFIG_FILES_MAX:
                        return {path: None}
                    if not member.isdir() and (name == path or name.lower().endswith(traefik_config.EXTENSIONS)):
                        is_readable = member.isfile() and member.size <= _CONFIG_BYTES_MAX
                        content = archive.extractfile(member) if is_readable else None
                        files[name] = content.read() if content else None
        except DockerRefused as error:
            return {} if error.status == HTTPStatus.NOT_FOUND else {path: None}
        except tarfile.TarError:
            return {path: None}
        return files

    def _get(self, path: str, shape: type[T]) -> T:
        with self._request("GET", path) as response:
            try:
                return msgspec.json.decode(response.read(), type=shape)
            except msgspec.DecodeError as error:
                raise Failure(f"cannot read Docker's response to {path}: {error}") from error

    @contextlib.contextmanager
    def _request(
        self, method: str, path: str, body: object = None, seconds: float = _REQUEST_SECONDS
    ) -> Iterator[http.client.HTTPResponse]:
        with contextlib.closing(http.client.HTTPConnection("docker")) as connection:
            try:
                connection.sock = socket.socket(socket.AF_UNIX)
                connection.sock.settimeout(seconds)
                connection.sock.connect(self.socket_path)
                content = None if body is None else msgspec.json.encode(body)
                connection.request(method, path, content, {"Content-Type": "application/json"})
                response = connection.getresponse()
                if response.status >= HTTPStatus.BAD_REQUEST:
                    raise DockerRefused(_error_message(response.read()), response.status)
                yield response
            except (OSError, http.client.HTTPException) as error:
                message = f"a request to Docker at {self.socket_path} failed: {error}"
                raise Failure(message, "check that Docker runs on this host: docker ps", UNREACHABLE) from error


def listening_ports(container: DockerContainer) -> set[int]:
    """Return the TCP ports on which others can reach a running container."""
    return {each.port for each in listening_sockets(container.state.pid) if not each.is_loopback}


def _error_message(body: bytes) -> str:
    try:
        return str(msgspec.json.decode(body, type=dict[str, Any])["message"])
    except (msgspec.DecodeError, KeyError):
        return body.decode(errors="replace").strip()
