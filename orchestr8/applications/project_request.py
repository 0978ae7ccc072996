"""The part of a release's request that describes a Compose project. Pure."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from orchestr8.api.images.builds import BuildParams, ImageDetails
from orchestr8.applications.databases.objects import DatabaseRequest

BUNDLE_PARTS_MAX = 16


class _Fields(
    msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True, omit_defaults=True
):
    pass


class PendingBuild(msgspec.Struct, frozen=True):
    """A build whose context has been uploaded to ``node``. The leader supplies the pod."""

    node: str
    params: BuildParams


class ServiceBuild(_Fields, frozen=True):
    """The image of a service with a ``build`` section. With ``pending``, ``image`` is the name to give to it."""

    image: str
    details: ImageDetails
    pending: PendingBuild | None = None


class ProjectDatabase(_Fields, frozen=True):
    """A database whose URL the ``services`` get in ``variable``. By default, the main and the built services get it."""

    request: DatabaseRequest
    variable: str = ""
    services: tuple[str, ...] = ()


class ProjectSettings(_Fields, frozen=True):
    """The content of the file's ``x-orchestr8`` key. The release command runs in the image of ``service``."""

    hosts: tuple[str, ...] = ()
    redirects: tuple[str, ...] = ()
    service: str = ""
    port: int | None = None
    release_command: str = ""
    databases: tuple[ProjectDatabase, ...] = ()


class UpOptions(_Fields, frozen=True):
    """The flags of `compose up`. ``force_recreate`` and ``allow_data_loss`` apply to the ``chosen`` services.

    ``only_pull`` is `compose pull`. ``docker_host`` is the host name of the node on which `--from-docker` is moving the
    project. The move publishes the ports and routes by itself.
    """

    chosen: tuple[str, ...] = ()
    pull: Literal["always", "missing", "never", "policy"] = "policy"
    force_recreate: bool = False
    allow_data_loss: bool = False
    remove_orphans: bool = False
    only_pull: bool = False
    docker_host: str = ""


class ProjectRequest(_Fields, frozen=True):
    """A project as a ``bundle`` (compose/bundle.py), or as pasted ``text`` with the ``variables`` of its .env file.

    ``service`` receives the requests for the host names. With ``up``, the project is updated as Docker would do it:
    without rolling updates, a check of the site or an undo. A large bundle is in the Secrets ``bundle_parts``, because
    an operation is rewritten every second. ``image_volumes`` has the VOLUME paths of images that need no inspection.
    """

    name: str
    bundle: bytes = b""
    bundle_parts: Annotated[tuple[str, ...], msgspec.Meta(max_length=BUNDLE_PARTS_MAX)] = ()
    bundle_digest: str = ""
    text: str = ""
    variables: str = ""
    builds: dict[str, ServiceBuild] = {}
    service: str = ""
    image_volumes: dict[str, tuple[str, ...]] = {}
    up: UpOptions | None = None
