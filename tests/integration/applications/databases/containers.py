"""Run the scripts of `orchestr8 database` in the stand-in images, without a cluster."""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from orchestr8.applications.databases.engines import ENGINES
from tests.cluster.api import until
from tests.cluster.data import database_images

_USER_ID, _SECONDS = 999, 300
_UNSHARE = ("unshare", "--mount", "--net", "--ipc", "--pid", "--fork", "--kill-child")


class Image:
    """An unpacked image, such as ``postgres:18``."""

    def __init__(self, name: str, root: Path) -> None:
        image = database_images.build(name)
        manifest = json.loads(image.manifest)
        subprocess.run(["tar", "-xzC", root], input=image.blobs[manifest["layers"][0]["digest"]], check=True)
        root.chmod(0o755)
        (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
        for directory in ("data", "old", "sockets", "dev", "proc"):
            (root / directory).mkdir()
        self.root, self.engine = root, ENGINES[name.partition(":")[0]]
        self.env: list[str] = json.loads(image.blobs[manifest["config"]["digest"]])["config"]["Env"]


class Container:
    """Runs scripts as the server's user. They share /tmp and ``volumes``, which are mounted under their names."""

    def __init__(self, image: Image, **volumes: Path) -> None:
        self.tmp = new_volume(volumes["data"].parent) / "tmp"
        self.tmp.mkdir()
        os.chown(self.tmp, _USER_ID, _USER_ID)
        self._image, self._volumes = image, volumes | {"tmp": self.tmp}

    def run(self, script: str, *arguments: str, stdin: str = "", **env: str) -> subprocess.CompletedProcess[str]:
        command = self.command(script, *arguments, **env)
        return subprocess.run(
            command, input=stdin, capture_output=True, errors="replace", timeout=_SECONDS, check=False
        )

    def output(self, script: str, *arguments: str, stdin: str = "", **env: str) -> str:
        result = self.run(script, *arguments, stdin=stdin, **env)
        assert result.returncode == 0, result.stderr
        return result.stdout.strip()

    @contextmanager
    def running(self, script: str) -> Iterator[subprocess.Popen[bytes]]:
        """Run a server, and send it the engine's stop signal at the end."""
        with subprocess.Popen(self.command(script), stdin=subprocess.DEVNULL) as process:
            try:
                yield process
            finally:
                children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
                for child in children.read_text().split() if process.poll() is None else ():
                    os.kill(int(child), signal.Signals[self._image.engine.stop_signal])
                try:
                    process.wait(_SECONDS)
                finally:
                    process.kill()

    @contextmanager
    def serving(self) -> Iterator[None]:
        """Run the engine's server, and wait until its probe succeeds."""

        def is_ready() -> bool:
            assert server.poll() is None
            return self.run('exec "$@"', *self._image.engine.probe).returncode == 0

        with self.running(self._image.engine.start) as server:
            until("the server is ready", is_ready, holds=bool, seconds=_SECONDS)
            yield

    def command(self, script: str, *arguments: str, **env: str) -> list[str]:
        image, root = self._image, str(self._image.root)
        mounts = [["--rbind", "/dev", f"{root}/dev"], ["-t", "tmpfs", "shm", f"{root}/dev/shm"]]
        mounts += [["-t", "proc", "proc", f"{root}/proc"]]
        mounts += [["--bind", str(path), f"{root}/{name}"] for name, path in self._volumes.items()]
        setup = "".join(f"mount {shlex.join(each)}; " for each in mounts) + 'exec "$@"'
        variables = dict(image.engine.env) | {"DATABASE_PASSWORD": "secret"} | env
        inside = ["/bin/env", "-i", *image.env, *map("=".join, variables.items()), "sh", "-ec", script, "sh"]
        chroot = ["chroot", f"--userspec={_USER_ID}:{_USER_ID}", root]
        return [*_UNSHARE, "sh", "-ec", setup, "sh", *chroot, *inside, *arguments]


def new_volume(parent: Path) -> Path:
    path = Path(tempfile.mkdtemp(dir=parent))
    os.chown(path, _USER_ID, _USER_ID)
    return path


def escapes(parent: Path) -> list[str]:
    """Return the names of the traps that have used a superuser's right to write the file /data/escaped-NAME."""
    return sorted(path.name.removeprefix("escaped-") for path in parent.glob("*/escaped-*"))
