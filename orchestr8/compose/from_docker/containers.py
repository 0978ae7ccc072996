"""What Docker reports about its containers. Source: Docker Engine API 1.41, ContainerInspect."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

_COMPOSE = "com.docker.compose."
ContainerFiles = dict[str, bytes | None]  # by path; None if the file exists, but cannot be read


class _DockerStruct(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """Go writes an empty list or map as null."""


class DockerMount(_DockerStruct, frozen=True, kw_only=True):
    type: str
    destination: str
    source: str = ""
    name: str = ""


class DockerRestartPolicy(_DockerStruct, frozen=True, kw_only=True):
    name: str = ""
    maximum_retry_count: int = 0


class DockerPortBinding(_DockerStruct, frozen=True, kw_only=True):
    host_ip: str = ""
    host_port: str = ""

    @property
    def is_public(self) -> bool:
        return self.host_ip in ("", "0.0.0.0", "::")


class DockerHostConfig(_DockerStruct, frozen=True, kw_only=True):
    restart_policy: DockerRestartPolicy = DockerRestartPolicy()
    auto_remove: bool = False
    network_mode: str = ""
    port_bindings: dict[str, tuple[DockerPortBinding, ...] | None] | None = None


class DockerConfig(_DockerStruct, frozen=True, kw_only=True):
    image: str = ""
    env: tuple[str, ...] | None = None
    labels: dict[str, str] | None = None
    exposed_ports: dict[str, object] | None = None
    volumes: dict[str, object] | None = None
    stop_timeout: int | None = None
    working_dir: str = ""


class DockerHealth(_DockerStruct, frozen=True, kw_only=True):
    status: str = ""


class DockerState(_DockerStruct, frozen=True, kw_only=True):
    running: bool = False
    paused: bool = False
    pid: int = 0
    started_at: str = ""
    health: DockerHealth | None = None


class DockerNetworks(_DockerStruct, frozen=True, kw_only=True):
    networks: dict[str, object] | None = None


class DockerContainer(_DockerStruct, frozen=True, kw_only=True):
    """``image`` is the ID of the image, and ``config.image`` is the name that it had.

    ``path`` is the program that it runs. ``files`` is not from Docker's report, and has Traefik's configuration.
    """

    id: str
    path_name: str = msgspec.field(name="Name")
    image: str
    path: str = ""
    args: tuple[str, ...] | None = None
    state: DockerState = DockerState()
    config: DockerConfig = DockerConfig()
    host_config: DockerHostConfig = DockerHostConfig()
    mounts: tuple[DockerMount, ...] | None = None
    network_settings: DockerNetworks = DockerNetworks()
    files: ContainerFiles = {}

    def with_files(self, files: ContainerFiles) -> DockerContainer:
        return msgspec.structs.replace(self, files=files)

    @property
    def name(self) -> str:
        return self.path_name.lstrip("/")

    @property
    def labels(self) -> Mapping[str, str]:
        return self.config.labels or {}

    def compose_label(self, name: str) -> str:
        return self.labels.get(_COMPOSE + name, "")

    @property
    def service(self) -> str:
        return self.compose_label("service")

    def belongs_to(self, project: str) -> bool:
        """Return whether the container is one of the project's services, and not from `docker compose run`."""
        return self.compose_label("project") == project and self.compose_label("oneoff") != "True"

    @property
    def environment(self) -> dict[str, str]:
        return {name: value for name, _, value in (each.partition("=") for each in self.config.env or ())}

    @property
    def volume_names(self) -> set[str]:
        return {each.name for each in self.mounts or () if each.type == "volume"}

    @property
    def networks(self) -> set[str]:
        return set(self.network_settings.networks or ()) - {"host", "none"}

    @property
    def published_tcp_ports(self) -> set[int]:
        bindings = (self.host_config.port_bindings or {}).items()
        ports = (each.host_port for port, bound in bindings if port.endswith("/tcp") for each in bound or ())
        return {int(each) for each in ports if each.isdecimal()}


class DockerVolume(_DockerStruct, frozen=True, kw_only=True):
    name: str
    driver: str = "local"
    mountpoint: str = ""
    options: dict[str, str] | None = None

    @property
    def is_directory(self) -> bool:
        """Return whether the data is in Docker's own directory, rather than on a share or with a plugin."""
        return self.driver == "local" and not self.options


class DockerImage(_DockerStruct, frozen=True, kw_only=True):
    id: str
    size: int = 0
    architecture: str = ""
    config: DockerConfig | None = None


class DockerInventory(msgspec.Struct, frozen=True, kw_only=True):
    """All containers of a host, and the volumes (by name) and images (by ID) of one project."""

    containers: tuple[DockerContainer, ...]
    volumes: dict[str, DockerVolume]
    images: dict[str, DockerImage]


def names_of(containers: Iterable[DockerContainer]) -> str:
    return ", ".join(sorted(each.name for each in containers))
