"""The Podman of each Debian release builds rewritten Dockerfiles with Docker's result.

These tests do not repeat the following survey of public files. Of the 80 distinct files named `Dockerfile` in
docker/awesome-compose, dockersamples/example-voting-app, GoogleCloudPlatform/microservices-demo,
open-telemetry/opentelemetry-demo and dunglas/symfony-docker, 79 (99 %) build their last stage with both Podman 4.3.1
and 5.4.2. Symfony's is refused, for `COPY --from --exclude`. The builds ran without a network or layer cache, on the
repository's tree with empty files. A stand-in replaced every base image; it had the named users and copied paths, and
programs that only exit with 0. `ADD` read an empty file from loopback. This shows that the instructions are accepted,
not that the images equal Docker's.
"""

from __future__ import annotations

import functools
import json
import os
import subprocess
import threading
from collections.abc import Callable, Iterator
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path

import pytest
import trio

from orchestr8.api.images.builds import ImageDetails, ImageHealthCheck
from orchestr8.api.images.dockerfile.plan import BuildPlan
from orchestr8.api.images.dockerfile.workspace import BuildWorkspace
from orchestr8.cli.applications.builds.context import BuildContext
from orchestr8.cli.applications.builds.local import build_archive
from orchestr8.cli.applications.builds.request import BuildRequest
from orchestr8.cli.output.failures import Failure
from orchestr8.util.trees import temporary_directory
from orchestr8.worker.runtime.podman_layers import copy_layers, export_layer, layer_digests, read_configuration
from tests.install.debian import RELEASES
from tests.support.dockerfiles import BASE, CASES, FILES, ONBUILD_DOCKERFILE, SECRET, write_context
from tests.support.units.restrictions import call_restricted

pytestmark = pytest.mark.slow

_ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine]
_TAG = "localhost/built:1"
_PODMAN = """\
#!/bin/sh
export PATH=/usr/sbin:/usr/bin CONTAINERS_CONF={home}/containers.conf TMPDIR={home} PODMAN_IGNORE_CGROUPSV1_WARNING=1
exec unshare --mount sh -ec '
    ! mountpoint -q /sys/fs/cgroup/unified || umount /sys/fs/cgroup/unified
    mount -t tmpfs shm /dev/shm
    mount --bind {root}/etc/containers /etc/containers
    mount --bind -o ro {root}/usr /usr
    exec podman --root={home}/store --runroot={home}/run --tmpdir={home}/tmp --storage-driver=overlay \
        --runtime-flag=cgroup-manager=disabled "$@"' - "$@" $([ "$1" != build -a "$2" != build ] || echo --network=host)
"""
_CONFIGURATION = """\
[containers]
default_sysctls = []
default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "none"
runtime = "crun"
[network]
network_backend = "netavark"
"""


class Builder:
    """Builds as `--local` does, with one release's Podman and a store of its own."""

    def __init__(self, home: Path, url: str) -> None:
        self.home, self.url = home, url
        self.source = home / "source"

    def build(self, text: str, changed: dict[str, str] | None = None) -> tuple[str, ImageDetails]:
        """Return the file /result and the details of the image."""
        write_context(self.source, text.replace("@URL@", self.url))
        for name, content in (changed or {}).items():
            (self.source / name).write_text(content)
        request = BuildRequest(name="a", directory=self.source, args={"LINES": "one\ntwo"}, secrets={"token": SECRET})
        with build_archive(request, BuildContext(self.source, None), _ARCHITECTURE, _TAG) as (_, _, details):
            layers = self.podman("image", "inspect", "--format={{.GraphDriver.Data.UpperDir}}", _TAG)
            return Path(layers.strip(), "result").read_text(), details

    def podman(self, *arguments: str, home: str = "") -> str:
        """Run Podman. With ``home="cache"``, it uses a second store."""
        command = [self.home / home / "podman", *arguments]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


@pytest.fixture(scope="module", params=RELEASES)
def builder(request: pytest.FixtureRequest, root_of: Callable[[str], Path]) -> Iterator[Builder]:
    with temporary_directory(parent="/var/tmp") as home, pytest.MonkeyPatch.context() as patch:
        for each in (home, home / "cache"):
            each.mkdir(exist_ok=True)
            (each / "podman").write_text(_PODMAN.format(home=each, root=root_of(request.param)))
            (each / "podman").chmod(0o755)
            (each / "containers.conf").write_text(_CONFIGURATION)
        patch.setenv("PATH", str(home))  # without Docker, which --local would prefer
        handler = functools.partial(SimpleHTTPRequestHandler, directory=str(home / "source"))
        with HTTPServer(("127.0.0.1", 0), handler) as server:
            threading.Thread(target=server.serve_forever, args=(0.05,)).start()
            try:
                builder = Builder(home, f"http://127.0.0.1:{server.server_port}")
                base = write_context(builder.source, ONBUILD_DOCKERFILE)
                builder.podman("build", "--format=docker", f"--tag={BASE}", str(base))
                yield builder
            finally:
                server.shutdown()


@pytest.mark.parametrize("case", CASES)
def test_result_is_that_of_docker(builder: Builder, case: str, capfd: pytest.CaptureFixture[str]) -> None:
    text, expected = CASES[case]
    result, details = builder.build(text)
    assert result == expected
    if case == "variables":
        check = ImageHealthCheck(command=("/bin/sh", "-c", "true"), start_period_seconds=20, start_interval_seconds=2)
        assert (details.volumes, details.health_check) == (("/data",), check)
    else:
        check = ImageHealthCheck(command=("/bin/sh", "-c", "inherited"), interval_seconds=7)
        assert (details.volumes, details.health_check) == (("/base-data",), check)
    if case == "mounts":
        output = capfd.readouterr().err
        assert "\n****\n" in output and "hunter2" not in output
        assert subprocess.run(["/bin/grep", "-rl", "hunter2", builder.home / "store"], check=False).returncode == 1


def test_a_step_with_a_bind_mount_is_cached_until_its_files_change(builder: Builder) -> None:
    text = f"FROM {BASE}\nRUN --mount=source=deps.lock,target=/a cat /a /proc/sys/kernel/random/uuid >/result\n"
    first = builder.build(text)[0]
    assert first.startswith(FILES["deps.lock"]) and builder.build(text, {"src/notes.md": "new"})[0] == first
    assert builder.build(text, {"deps.lock": "changed"})[0].startswith("changed")


def test_a_wrong_checksum_fails_with_the_users_line(builder: Builder) -> None:
    with pytest.raises(Failure, match=r"^Dockerfile line 3: `ADD --checksum.*` failed: exit status 1$"):
        builder.build(f"# a comment\nFROM scratch\nADD --checksum=sha256:{'0' * 64} @URL@/deps.lock /result\n")


def test_copied_layers_give_the_same_files_and_archives(builder: Builder, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", os.defpath)
    node, cache, work = builder.home / "store", builder.home / "cache/store", builder.home / "work"
    (work / "context").mkdir(parents=True)
    listing = "find /t | sort | xargs stat -c '%N %A %u:%g %h'; cat /t/kept"

    def build(text: str, home: str = "") -> str:
        (work / "Dockerfile").write_text(text)
        builder.podman("build", "--format=docker", "--layers", f"--iidfile={work}/id", str(work), home=home)
        return (work / "id").read_text().removeprefix("sha256:")

    def copy(image: str) -> None:
        trio.run(call_restricted, copy_layers, node, image, cache, builder.home / "incoming")
        plan = BuildPlan((), None, bases={image: read_configuration(node, image)})
        with temporary_directory(parent=str(work)) as directory:
            builder.podman(*BuildWorkspace(directory, directory).write(plan, {}, "crun")[0], home="cache")

    lower = build(f"FROM {BASE}\nRUN mkdir -p /t/replaced && touch /t/deleted /t/replaced/old\n")
    upper = build(
        f"FROM {lower}\nRUN cd /t && rm -r deleted replaced && mkdir replaced && echo text >kept && ln kept hard"
        " && ln -s /etc/passwd soft && chown 7:8 kept && chmod 4750 kept\n"
    )
    copy(lower)
    copy(upper)
    results = []
    for home in ("", "cache"):
        built = build(f"FROM {upper}\nRUN ({listing}) >/result\n", home)
        layer = builder.podman("image", "inspect", "--format={{.GraphDriver.Data.UpperDir}}", built, home=home)
        results.append(Path(layer.strip(), "result").read_text())
    assert results[0] == results[1] and "-rwsr-x--- 7:8 2" in results[1]
    assert "deleted" not in results[1] and "old" not in results[1]

    digests = json.loads(read_configuration(node, upper))["rootfs"]["diff_ids"]
    assert set(digests) < layer_digests(cache) and len(layer_digests(cache)) == len(digests) + 1
    builder.podman("save", "--format=oci-dir", "--uncompressed", f"--output={work}/image", built, home="cache")
    for digest in digests:
        export_layer(node, digest, work)
        name = digest.removeprefix("sha256:")
        assert (work / name).read_bytes() == (work / "image/blobs/sha256" / name).read_bytes()
