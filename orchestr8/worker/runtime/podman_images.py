"""The image store implementation for Podman.

Pulls use Podman's Docker-compatible endpoint, the only one that reports byte counts (4.3 to 5.4). Each pull has its own
connection, and closing it aborts the download. Credentials are sent as a header of that call, and Podman keeps them
only in memory.
"""

from __future__ import annotations

import base64
import contextlib
import io
import os
import re
import shutil
import tarfile
from collections.abc import AsyncIterable, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import msgspec
import trio

from orchestr8.api.images.builds import PAUSE_IMAGE, ImageHealthCheck, read_details, tcp_ports
from orchestr8.api.images.names import parse
from orchestr8.distributions.host import install_command
from orchestr8.logs import get_logger
from orchestr8.util.async_programs import in_background
from orchestr8.util.programs import run_program
from orchestr8.util.wakeup import next_tick
from orchestr8.worker.runtime.base import ContainerNotFound, RuntimeFailed
from orchestr8.worker.runtime.client import PodmanClient, error_message, open_podman_response
from orchestr8.worker.runtime.idle import modification_times
from orchestr8.worker.runtime.image_store import (
    DiskUse,
    Image,
    ImagePullFailed,
    OnPullProgress,
    PullCredentials,
    PullProgress,
    RegistryTrust,
)
from orchestr8.worker.runtime.podman_layers import (
    incomplete_layers,
    layer_digests,
    manifest_digests,
    read_configuration,
)
from orchestr8.worker.runtime.podman_service import reload_registries
from orchestr8.worker.runtime.registry_files import RegistryFiles
from orchestr8.worker.runtime.registry_tags import listed_digests, tag_digest

_LISTING_SECONDS = 60.0  # the maximum age of the cached image list
_DONE = ("Download complete", "Already exists", "Pull complete")


class PullReport:
    """Parses the progress and result of a pull from Podman's response.

    The format is Docker's: one line per layer event, with a 12-digit ID. Byte counts appear only for layers that take a
    while. The last "layer" is the image configuration. ``error`` holds Podman's error message, if any. ``feed`` returns
    whether the progress changed.
    """

    def __init__(self) -> None:
        self.error = ""
        self.unpacking: set[str] = set()
        self._rest = b""
        self._done: dict[str, bool] = {}  # in order of appearance
        self._bytes: dict[str, tuple[int, int]] = {}

    def feed(self, data: bytes) -> bool:
        *lines, self._rest = (self._rest + data).split(b"\n")
        before = (dict(self._done), dict(self._bytes))
        for line in lines:
            if line.strip():
                self._parse_line(line)
        return before != (self._done, self._bytes)

    def finish(self) -> None:
        """Parse any remaining data once the response is complete."""
        if self._rest.strip():
            self._parse_line(self._rest)
        self._rest = b""

    def progress(self) -> PullProgress:
        return PullProgress(
            layers_done=sum(self._done.values()),
            layers=len(self._done),
            bytes_done=sum(current for current, _ in self._bytes.values()),
            bytes_total=sum(total for _, total in self._bytes.values()),
            downloading=not self.unpacking and (not self._done or not all(self._done.values())),
        )

    def _parse_line(self, line: bytes) -> None:
        try:
            report: dict[str, Any] = msgspec.json.decode(line, type=dict[str, Any])
        except (msgspec.DecodeError, msgspec.ValidationError):
            self.error = self.error or f"unexpected response from podman: {line[:200]!r}"
            return
        self.error = str(report.get("error") or report.get("message") or "") or self.error
        layer = str(report.get("id") or "")
        if not layer:
            return
        done = str(report.get("status") or "") in _DONE
        self._done[layer] = self._done.get(layer, False) or done
        detail = report.get("progressDetail") or {}
        if detail.get("total"):
            self._bytes[layer] = (int(detail.get("current") or 0), int(detail["total"]))
        elif done and layer in self._bytes:
            total = self._bytes[layer][1]
            self._bytes[layer] = (total, total)


_DOCKER_PREFIX = "/v1.40"
_RESPONSE_BYTES_MAX = 64 * 1024
_HALF_WRITTEN = re.compile(r'for image with ID "([0-9a-f]{64})" \(consider removing the image')
_SYNC_SECONDS = 10.0
_UNPACK_POLL_SECONDS = 1.0
_LIST_TRIES = 5
_INDEXES_KEPT = 200
_WRITE_SECONDS = 1.0  # far longer than a pull takes between writing an image's record and its manifest


def _ignore(progress: PullProgress) -> None:
    """Discard a progress update."""


INFRA_IMAGE = PAUSE_IMAGE  # the image of infra containers


class PodmanImages:
    """The implementation of ``ImageStore`` for Podman."""

    def __init__(self, socket_path: str, client: PodmanClient) -> None:
        self._socket_path = socket_path
        self._client = client
        self._files = RegistryFiles()
        self._directory = ""
        self._importing = trio.Lock()
        self._listed: tuple[Image, ...] = ()
        self._listed_version: object = None
        self._must_reload = False
        self._indexes: dict[str, Sequence[str]] = {}

    async def find(self, reference: str) -> Image | None:
        if reference == INFRA_IMAGE:  # build pods run it, and a prune may have removed it
            await self.build_infra_image()
        return await self._inspect(reference)

    async def _inspect(self, reference: str) -> Image | None:
        try:
            return image((await self._client.call("GET", f"{_path(reference)}/json")).json())
        except ContainerNotFound:
            return None

    async def pull(
        self, reference: str, *, login: PullCredentials | None = None, on_progress: OnPullProgress = _ignore
    ) -> Image:
        headers = [("X-Registry-Auth", _auth_header(login))] if login is not None else []
        path = f"/images/create?{urlencode({'fromImage': reference})}"
        report, store = PullReport(), Path(await self.directory())
        response = open_podman_response(self._socket_path, "POST", path, prefix=_DOCKER_PREFIX, headers=headers)
        watcher = in_background(lambda: self._watch_unpacking(store, report, on_progress))
        async with watcher, response as (status, chunks):
            async for chunk in chunks:
                if report.feed(chunk):
                    on_progress(report.progress())
        report.finish()
        if report.error or status >= 400:
            raise ImagePullFailed(f"cannot pull {reference}: {report.error or f'podman returned status {status}'}")
        pulled = await self.find(reference)
        if pulled is None:
            raise ImagePullFailed(f"cannot pull {reference}: the pull succeeded, but the image is not present")
        await self._sync_storage()
        return pulled

    async def _watch_unpacking(self, store: Path, report: PullReport, on_progress: OnPullProgress) -> None:
        """Podman reports a layer as downloading until it is unpacked. Unpacking any layer locks the whole store."""
        while True:
            await trio.sleep(_UNPACK_POLL_SECONDS)
            layers = await trio.to_thread.run_sync(incomplete_layers, store, abandon_on_cancel=True)
            if layers != report.unpacking:
                report.unpacking = layers
                on_progress(report.progress())

    async def tag_digest(self, reference: str, trust: RegistryTrust, login: PullCredentials | None) -> str:
        return await trio.to_thread.run_sync(tag_digest, parse(reference), trust, login, abandon_on_cancel=True)

    async def listed_digests(
        self, reference: str, trust: RegistryTrust, login: PullCredentials | None
    ) -> Sequence[str]:
        """An update may wait for days, and registries limit these requests, so the last results are kept."""
        if (listed := self._indexes.get(reference)) is None:
            listed = await trio.to_thread.run_sync(
                listed_digests, parse(reference), trust, login, abandon_on_cancel=True
            )
            self._indexes = dict([*self._indexes.items(), (reference, listed)][-_INDEXES_KEPT:])
        return listed

    async def health_check(self, image: Image) -> ImageHealthCheck | None:
        return await trio.to_thread.run_sync(_read_health_check, await self.directory(), image.id)

    async def tag(self, reference: str, name: str, tag: str) -> None:
        await self._client.call("POST", f"{_path(reference)}/tag", {"repo": name, "tag": tag})

    async def remove(self, reference: str) -> bool:
        try:
            await self._client.call("DELETE", _path(reference))
        except ContainerNotFound:
            return True
        except RuntimeFailed as error:
            if "in use" in error.message or "being used" in error.message:
                return False
            raise
        return True

    async def list(self) -> list[Image]:
        """Return the images. The list is cached until the storage changes, because Podman reads every image for it."""
        times = await trio.to_thread.run_sync(modification_times, self._directory, abandon_on_cancel=True)
        version = times, next_tick(_LISTING_SECONDS)
        if not times or version != self._listed_version:
            self._listed = tuple(map(image, await self._list_raw()))
            self._listed_version = version
        return [*self._listed]

    async def manifest_digests(self, image_id: str) -> set[str]:
        try:
            return await trio.to_thread.run_sync(manifest_digests, Path(await self.directory()), image_id)
        except OSError as error:
            raise ImagePullFailed(f"cannot read the manifest of image {image_id[:12]}: {error}") from error

    async def layer_digests(self) -> set[str]:
        return await trio.to_thread.run_sync(layer_digests, Path(await self.directory()))

    async def load(self, archive: AsyncIterable[bytes]) -> None:
        async with open_podman_response(self._socket_path, "POST", "/images/load", body=archive) as (status, chunks):
            body = b""
            async for chunk in chunks:
                body = (body + chunk)[:_RESPONSE_BYTES_MAX]
        if status >= 400:
            raise ImagePullFailed(f"podman cannot load the image: {error_message(body)}")
        await self._sync_storage()

    async def trust(self, registries: RegistryTrust) -> None:
        """Write the registry settings.

        Podman reads the CA certificates on every pull, but the list of insecure registries only on a reload.
        """
        if await trio.to_thread.run_sync(self._files.set, registries):
            self._must_reload = True
        if self._must_reload:
            await reload_registries(self._socket_path, (await self._client.call("GET", "/_ping")).version)
            self._must_reload = False

    async def directory(self) -> str:
        """Return Podman's image directory."""
        if not self._directory:
            self._directory = str((await self._client.read_info())["store"]["graphRoot"])
            self._client.idle.storage = self._directory
        return self._directory

    async def disk(self) -> DiskUse:
        try:
            return await trio.to_thread.run_sync(disk_use, await self.directory())
        except OSError as error:  # for example because it is not mounted
            raise RuntimeFailed(f"{self._directory}: {error.strerror}") from error

    async def build_infra_image(self) -> None:
        """Build the infra image from catatonit unless it exists. No registry is contacted."""
        async with self._importing:
            if await self._inspect(INFRA_IMAGE) is None:
                await self._import_infra_image()

    async def _import_infra_image(self) -> None:
        catatonit = shutil.which("catatonit", path="/usr/libexec/podman:/usr/lib/podman:/usr/bin:/usr/local/bin")
        if catatonit is None:
            remedy = install_command("catatonit")
            raise RuntimeFailed(f"catatonit is not installed, but infra containers need it: {remedy}")
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w", dereference=True) as tar:
            tar.add(catatonit, arcname="pause")
        query = {"reference": INFRA_IMAGE, "changes": 'ENTRYPOINT ["/pause","-P"]'}
        await self._client.call("POST", "/images/import", query, archive.getvalue(), content_type="application/x-tar")
        await self._sync_storage()

    async def _sync_storage(self) -> None:
        """Write new layers to the disk. Podman does not, so a power cut would leave an image with empty files."""
        # The image is usable without this. A sync cannot be interrupted, so a slow one finishes in the background.
        with trio.move_on_after(_SYNC_SECONDS), contextlib.suppress(RuntimeFailed, OSError):
            command = ["sync", "--file-system", await self.directory()]
            await trio.to_thread.run_sync(lambda: run_program(command, seconds=_SYNC_SECONDS), abandon_on_cancel=True)

    async def _list_raw(self) -> Any:
        """Return Podman's image list, which fails while any image is partly written.

        An image that stays in that state was left by an interrupted pull, and is removed.
        """
        suspect = ""
        for _ in range(_LIST_TRIES - 1):
            try:
                return (await self._client.call("GET", "/images/json")).json()
            except RuntimeFailed as error:
                if not (found := _HALF_WRITTEN.search(error.message)):
                    raise
            if found[1] == suspect:
                get_logger().info("removing an image that podman left partly written", image=suspect[:12])
                await self.remove(suspect)
            else:
                suspect = found[1]
                await trio.sleep(_WRITE_SECONDS)
        return (await self._client.call("GET", "/images/json")).json()


def image(entry: Mapping[str, Any]) -> Image:
    """Convert an entry from Podman's image list or image inspect output."""
    names = [*(entry.get("RepoTags") or ()), *(entry.get("RepoDigests") or ())]
    return Image(
        id=entry["Id"].removeprefix("sha256:"),
        names=tuple(names),
        size_bytes=int(entry.get("Size") or 0),
        user=str(entry.get("User") or ""),
        variables=frozenset(each.partition("=")[0] for each in (entry.get("Config") or {}).get("Env") or ()),
        volumes=tuple(sorted((entry.get("Config") or {}).get("Volumes") or ())),
        ports=tcp_ports(list((entry.get("Config") or {}).get("ExposedPorts") or ())),
        labels=tuple(sorted(((entry.get("Config") or {}).get("Labels") or {}).items())),
        digest=str(entry.get("Digest") or ""),
        used=bool(entry.get("Containers")),
    )


def _read_health_check(storage: str, image_id: str) -> ImageHealthCheck | None:
    """Read the stored configuration, because Podman's API omits the SHELL, and the HEALTHCHECK of an OCI image."""
    with contextlib.suppress(OSError, msgspec.DecodeError):
        return read_details(read_configuration(Path(storage), image_id)).health_check
    return None


def _path(reference: str) -> str:
    return f"/images/{quote(reference, safe='')}"


def _auth_header(login: PullCredentials) -> str:
    fields = {"username": login.username, "password": login.password, "identitytoken": login.identity_token}
    return base64.urlsafe_b64encode(
        msgspec.json.encode({key: value for key, value in fields.items() if value})
    ).decode()


def disk_use(directory: str) -> DiskUse:
    """Return the usage of the file system that contains a directory."""
    stat = os.statvfs(directory)
    used_bytes = (stat.f_blocks - stat.f_bfree) * stat.f_frsize
    return DiskUse(used_bytes=used_bytes, capacity_bytes=used_bytes + stat.f_bavail * stat.f_frsize)
