"""The versions of the applications, and the registry, git server and builder through which they reach the nodes."""

from __future__ import annotations

import hashlib
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import msgspec
import pytest
import trio

from orchestr8.api.images.builds import PAUSE_IMAGE, BuildParams, BuildResult, ImageDetails
from orchestr8.api.images.loaded_image import ImageBlob, LoadedImage
from orchestr8.applications.git_release import GitBuild
from orchestr8.errors import BadRequest
from orchestr8.master.sources.render.build_context import ARCHIVE, PackedContext
from orchestr8.master.sources.render.compose_project import load_project
from orchestr8.master.sources.render.project_messages import CommitProject, ProjectInputs
from orchestr8.master.sources.render.tree import GitEntry
from orchestr8.master.sources.spec import SourceSpec
from orchestr8.worker.agent.host.base import HostFacts
from orchestr8.worker.agent.node.builds.service import BuildService, BuildTools
from orchestr8.worker.agent.pods.pod_task import PodTask
from tests.fakes.blobs import FakeBlobs
from tests.fakes.host import FakeHost
from tests.simulation.combinations.programs import Version
from tests.simulation.procedures.harness import SimulatedCluster

PORT = 8000
_BUILD_SECONDS = 4.0
_DETAILS = ImageDetails(architecture="amd64", ports=(PORT,))


def _digest(data: bytes) -> str:
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


def _manifest(number: int) -> bytes:
    return b'{"version": %d}' % number


class Images:
    """Create it before the world starts. Each application's repository has a branch, whose commit is a version."""

    def __init__(self, cluster: SimulatedCluster, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.versions: list[Version] = []
        self.other_branches: dict[str, str] = {}  # their commits
        self._cluster, self._home = cluster, home
        self._branches: dict[str, Version] = {}
        for worker in cluster.world.workers.values():
            contexts = SimpleNamespace(of=lambda _, blobs=FakeBlobs(): blobs, remove_abandoned=lambda _: None)  # noqa: B008
            files = SimpleNamespace(contexts=contexts, list_workspaces=set, remove_workspace=lambda namespace: None)
            files.workspace = lambda namespace: home / "no-workspace"
            files.prune = files.remove_oldest_cache = lambda *_: 0
            worker.build_tools = BuildTools(None, files)
            worker.runtime.images.add(PAUSE_IMAGE)
        cluster.world.read_commit = AsyncMock(side_effect=AssertionError("no source has manifests"))
        read_facts = FakeHost.facts

        async def confine_builds(host: FakeHost) -> HostFacts:
            return msgspec.structs.replace(await read_facts(host), confines_builds=True)

        monkeypatch.chdir(home)
        monkeypatch.setattr(FakeHost, "facts", confine_builds)
        monkeypatch.setattr(BuildService, "_build", _build)
        monkeypatch.setattr(BuildService, "_find_context", AsyncMock(return_value=home))  # for a build that must wait
        monkeypatch.setattr(BuildService, "_clean", AsyncMock(return_value=0))
        monkeypatch.setattr("orchestr8.master.sources.git.newest_object_id", self._read_branch)
        monkeypatch.setattr("orchestr8.master.sources.git.matching_branches", self._list_branches)
        monkeypatch.setattr("orchestr8.master.applications.checkout.fetched_commit", self._fetch)
        monkeypatch.setattr("orchestr8.master.applications.checkout.pack_commit", _pack)
        monkeypatch.setattr("orchestr8.master.applications.checkout.load_commit_project", _load_project)

    def new_version(self, app: str, flaw: str = "", migration: str = "") -> Version:
        """``migration`` is "adds" or "breaks" if the version needs a new column."""
        number, earlier = len(self.versions), [each.column for each in self.versions if each.app == app]
        column = earlier[-1] if earlier and not migration else f"c{number}"
        self.versions.append(Version(app, number, column, flaw, drops_columns=migration == "breaks"))
        return self.versions[-1]

    def newest(self, app: str) -> Version:
        return next(each for each in reversed(self.versions) if each.app == app)

    def publish(self, version: Version, moving_tag: str = "") -> str:
        """Put the version into the registry, and return its tag. It may also get a tag that other versions had."""
        tag = self._cluster.push(f"registry.test/{version.app}:v{version.number}")
        for store in (each.runtime.images for each in self._cluster.world.workers.values() if moving_tag):
            store.published[moving_tag] = store.published[f"{moving_tag}@{store.tags[tag]}"] = store.published[tag]
            store.tags[moving_tag] = store.tags[tag]
        return moving_tag or tag

    def check_out(self, version: Version, files: dict[str, str]) -> str:
        """Write the version's files, and return their directory. The path is relative, so it never varies."""
        (directory := self._home / commit_id(version)[:7]).mkdir(exist_ok=True)
        for name, text in files.items():
            (directory / name).write_text(text)
        return directory.name

    def head_of(self, url: str) -> Version:
        return self._branches[url]

    def commit(self, version: Version, files: dict[str, str], branch: str = "") -> str:
        """Push the version to the default branch or to another one, and return the repository's URL."""
        self.check_out(version, files)
        url = f"https://git.test/{version.app}.git"
        if branch:
            self.other_branches[branch] = commit_id(version)
        else:
            self._branches[url] = version
        return url

    def find_version(self, image: str) -> Version | None:
        if tag := re.match(r"registry\.test/\w+:v(\d+)", image):
            return self.versions[int(tag[1])]
        if pinned := re.match(r"registry\.test/\w+(:stable)?@", image):
            published = next(iter(self._cluster.world.workers.values())).runtime.images.published
            return self.find_version(published[pinned.string].image.names[0])
        built = (each for each in self._cluster.view.list(LoadedImage) if image in each.spec.normalized_names)
        digests = [each.spec.blobs[0].digest for each in built]
        return next((each for each in self.versions if _digest(_manifest(each.number)) in digests), None)

    async def _read_branch(self, spec: SourceSpec, *_: object) -> str:
        await trio.sleep(0.1)
        return commit_id(self._branches[spec.url])

    async def _list_branches(self, *_: object) -> dict[str, str]:
        await trio.sleep(0.1)
        return dict(self.other_branches)

    @asynccontextmanager
    async def _fetch(self, spec: SourceSpec, secret: object, guard: object, commit: str) -> AsyncIterator[tuple]:
        await trio.sleep(0.3)
        yield self._home / commit[:7], commit, "Change the application"


def commit_id(version: Version) -> str:
    return f"{version.number:07d}".ljust(40, "a")


def dockerfile(version: Version) -> str:
    return f"FROM scratch\nEXPOSE {PORT}\n# {version.number}"


async def _load_project(directory: Path, commit: str, inputs: ProjectInputs) -> CommitProject:
    files = {name: await trio.Path(directory, name).read_bytes() for name in ("Dockerfile", "compose.yaml")}
    entries = {name: GitEntry("100644", _digest(data), len(data)) for name, data in files.items()}
    project = load_project(
        SimpleNamespace(entries=entries, read=lambda paths: {each: files[each] for each in paths}), inputs
    )
    assert not project.error, project.error
    return project


async def _pack(directory: Path, commit: str, path: str, build: GitBuild, *_: object) -> PackedContext | None:
    if not build.dockerfile and await trio.Path(directory, "compose.yaml").exists():
        return None
    await trio.Path(directory, ARCHIVE).write_bytes(data := commit.encode())
    procfile = trio.Path(directory, "Procfile")
    return PackedContext(
        digest=_digest(data),
        size_bytes=len(data),
        files_digest=_digest(data),
        dockerfile=f"FROM scratch\n# {commit[:7]}",
        base_images=(),
        rewrite="",
        details=_DETAILS,
        procfile=await procfile.read_text() if await procfile.exists() else "",
    )


async def _build(service: BuildService, request: BuildParams, task: PodTask, stream: object) -> BuildResult:
    await trio.sleep(_BUILD_SECONDS)
    if task.is_terminating:
        raise BadRequest("the build pod was stopped: it was deleted")
    number, blobs = int(request.dockerfile.rpartition("# ")[2]), []
    for data in (_manifest(number), b"configuration %d" % number):
        service._context.host.blobs.wholes[_digest(data)] = data
        blobs.append(ImageBlob(digest=_digest(data), size_bytes=len(data)))
    service._loaded.keep(blobs)
    return BuildResult(blobs=tuple(blobs), details=_DETAILS)
