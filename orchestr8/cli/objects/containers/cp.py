"""The `cp` command, which copies files to and from a container as a tar stream."""

from __future__ import annotations

import contextlib
import io
import json
import sys
from pathlib import Path, PurePosixPath
from typing import Any

import click

from orchestr8.cli.objects.containers.exec import exec_path, exit_code
from orchestr8.cli.objects.workloads.pods import find_pod
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.http import ApiClient
from orchestr8.cli.transport.websocket import STATUS, STDERR, STDIN, STDOUT, Channels
from orchestr8.errors import BadRequest, Forbidden, NotFound, Orchestr8Error, Unavailable

if sys.version_info >= (3, 12):
    import tarfile
else:  # Debian 12's Python 3.11 has no extraction filters
    from backports import tarfile

_MAX_STDERR_BYTES = 4096
_OUTPUT_BYTES = 4 * 1024 * 1024  # limit on output that was received but not yet read
_CHUNK_BYTES = 32 * 1024
_WORKLOADS = ("app", "deploy", "deployment", "sts", "statefulset", "ds", "daemonset", "job", "svc", "service")


@click.command(
    epilog="""\b
Examples:
  orchestr8 cp deploy/web:/data/db.sqlite db.sqlite  # Copy from a workload's pod
  orchestr8 cp ./site web-7d9f:/srv/www                     # Copy into the container
  orchestr8 cp web-7d9f:/var/log/app.log .                  # Copy out of it
  orchestr8 cp shop/web-7d9f:/etc/app.conf app.conf -c app  # Choose namespace and container

The container image must include tar.
"""
)
@click.argument("source", metavar="SOURCE")
@click.argument("target", metavar="TARGET")
@click.option("-c", "--container", metavar="NAME", help="Container name; default: the first.")
@with_cluster
def cp(cluster: Cluster, source: str, target: str, container: str | None) -> None:
    """Copy files to or from a container.

    Either SOURCE or TARGET must have the form POD:PATH or NAMESPACE/POD:PATH.
    """
    pod_source, pod_target = _parse_remote(source), _parse_remote(target)
    if (pod_source is None) == (pod_target is None):
        raise BadRequest(
            "exactly one of SOURCE and TARGET must be POD:PATH (write ./a:b for a local path that contains a colon)"
        )
    if pod_target is not None:
        _upload(_ContainerPath(cluster, container, *_resolve_workload(cluster, *pod_target)), Path(source))
    else:
        assert pod_source is not None
        _download(_ContainerPath(cluster, container, *_resolve_workload(cluster, *pod_source)), Path(target))


def _parse_remote(text: str) -> tuple[str, str, str] | None:
    """Parse ``[NAMESPACE/]POD:PATH``. Return None for a local path."""
    qualified_pod, colon, path = text.partition(":")
    if not colon or text.startswith((".", "/")):
        return None
    namespace, _, pod = qualified_pod.rpartition("/")
    if not pod or not path:
        raise BadRequest(f"{text}: expected POD:PATH or NAMESPACE/POD:PATH")
    return namespace, pod, path


def _resolve_workload(cluster: Cluster, prefix: str, name: str, path: str) -> tuple[str, str, str]:
    """Replace ``deploy/web`` with one of its pods, unless a namespace called deploy has a pod called web."""
    if prefix not in _WORKLOADS:
        return prefix, name, path
    with contextlib.suppress(NotFound, Forbidden):
        cluster.get(ResourceRef(cluster.find("pods"), name, prefix))
        return prefix, name, path
    return "", find_pod(cluster, f"{prefix}/{name}")[0]["metadata"]["name"], path


class _ContainerPath:
    """A path in a container, with a way to run commands in that container."""

    def __init__(self, cluster: Cluster, container: str | None, namespace: str, pod: str, path: str) -> None:
        self.path = PurePosixPath(path)
        self._cluster = cluster
        self._container = container
        if namespace:
            cluster.namespace = namespace
        self._exec = cluster.path(ResourceRef(cluster.find("pods"), pod), "exec")

    def run(self, *command: str, with_stdin: bool = False) -> PipedCommand:
        return PipedCommand(self._cluster.api, exec_path(self._exec, command, self._container, with_stdin))

    def is_directory(self) -> bool:
        with self.run("test", "-d", str(self.path)) as test:
            return test.wait() == 0


def _upload(remote: _ContainerPath, source: Path) -> None:
    if not source.exists():
        raise NotFound(f"{source}: no such file or directory")
    target = remote.path / source.resolve().name if remote.is_directory() else remote.path
    command = ("tar", "-xmf", "-", "-C", str(target.parent))
    with remote.run(*command, with_stdin=True) as tar:
        with tarfile.open(fileobj=tar, mode="w|", bufsize=32 * 1024, format=tarfile.GNU_FORMAT) as archive:
            archive.add(source, arcname=target.name or ".")
        tar.close_input()
        tar.check("tar in the container")


def _download(remote: _ContainerPath, target: Path) -> None:
    """Copy from the container. Names are rebased and filtered so that nothing is written outside ``target``."""
    name = remote.path.name or "."
    target = target / name if target.is_dir() else target
    if not target.parent.is_dir():
        raise NotFound(f"{target.parent}: no such directory")
    with remote.run("tar", "cf", "-", "-C", str(remote.path.parent), name) as tar:
        unpack(tar, name, target)
        tar.check("tar in the container")


def unpack(stream: io.IOBase, name: str, target: Path) -> None:
    """Extract the file or directory ``name`` from an archive to ``target``, and write nothing outside it."""
    # Empty output is not a valid archive. In that case tar in the container reports the error.
    with contextlib.suppress(tarfile.ReadError), tarfile.open(fileobj=stream, mode="r|") as archive:
        for member in archive:
            _extract(archive, member, name, target)


def _extract(archive: tarfile.TarFile, member: tarfile.TarInfo, name: str, target: Path) -> None:
    parts = PurePosixPath(member.name).parts
    inside = parts if name == "." else parts[1:]
    if name != "." and parts[:1] != (name,):
        raise BadRequest(f"the container sent {member.name!r}, which was not requested")
    if member.islnk():  # a hard link refers to another member, so rebase its target too
        linked = PurePosixPath(member.linkname).parts
        member.linkname = str(PurePosixPath(*(linked if name == "." else linked[1:])))
    # tarfile's filter confines files to the extraction directory, which must be the target and not its parent.
    directory = target if inside else target.parent
    member.name = str(PurePosixPath(*inside)) if inside else target.name
    if not inside and (member.issym() or member.islnk()):
        echo(f"skipping link: {name}", err=True)
        return
    try:
        archive.extract(member, directory, filter="data")
    except tarfile.SpecialFileError:
        echo(f"skipping a named pipe or device: {member.name!r}", err=True)
    except tarfile.FilterError as error:
        echo(f"skipping a file that would be written outside {target}: {error}", err=True)


class CommandFailed(Orchestr8Error):
    code = "CommandFailed"


class PipedCommand(io.RawIOBase):
    """A file object for the standard input and output of a command in a container."""

    def __init__(self, api: ApiClient, path: str) -> None:
        self._channels = Channels(api, path)
        self._output = bytearray()
        self._stderr = bytearray()
        self._status: dict[str, Any] | None = None

    def readable(self) -> bool:
        return True

    def writable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not self._output and self._open:
            self._receive()
        size = min(len(buffer), len(self._output))
        buffer[:size] = self._output[:size]
        del self._output[:size]
        return size

    def write(self, data: Any) -> int:
        """Write to the command's input. Raises CommandFailed if the command exits before reading all of it."""
        for at in range(0, len(data), _CHUNK_BYTES):
            if not self._open:
                raise CommandFailed(self._stderr_or("the command exited before reading all of its input"))
            self._channels.send(STDIN, bytes(data[at : at + _CHUNK_BYTES]), self._receive)
        return len(data)

    def close_input(self) -> None:
        if self._open:
            self._channels.close_channel(STDIN)

    def wait(self) -> int:
        """Wait for the command to exit and return its exit code. Raises the server's error if it sent one."""
        while self._open:
            self._receive()
        if self._status is None:
            raise Unavailable("the server closed the connection before the command exited")
        return exit_code(self._status)

    def check(self, command: str) -> None:
        """Raise CommandFailed unless the command succeeded."""
        if code := self.wait():
            raise CommandFailed(self._stderr_or(f"{command} exited with code {code}"))

    def close(self) -> None:
        self._channels.close()
        super().close()

    @property
    def _open(self) -> bool:
        return self._status is None and self._channels.open

    def _stderr_or(self, default: str) -> str:
        return self._stderr.decode(errors="replace").strip() or default

    def _receive(self) -> None:
        for channel, data in self._channels.received():
            if channel == STDOUT:
                self._output += data
                if len(self._output) > _OUTPUT_BYTES:
                    raise CommandFailed("the command printed more than expected")
            elif channel == STDERR:
                self._stderr += data[: _MAX_STDERR_BYTES - len(self._stderr)]
            elif channel == STATUS:
                self._status = json.loads(data)
