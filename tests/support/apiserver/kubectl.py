"""A runner of the real kubectl against the in-memory API server, over HTTPS on loopback."""

from __future__ import annotations

import datetime as dt
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import trio

from orchestr8.master.apiserver.server import serve_api
from orchestr8.pki import ca, certificates, tls_contexts
from orchestr8.pki.certificates import CertificateSubject
from orchestr8.pki.files import TlsIdentity
from tests.support.apiserver.local_api import Api
from tests.support.go import QUICK_START
from tests.support.kubeconfigs import render_kubeconfig

_HOST = "127.0.0.1"
_KUBECTL = str(Path(sys.executable).with_name("kubectl"))
_SECONDS = 60


class Kubectl:
    def __init__(self, authority: ca.Authority, port: int, directory: Path) -> None:
        self.authority = authority
        self.port = port
        self._server = f"https://{_HOST}:{port}"
        self._directory = directory

    async def __call__(
        self,
        *words: str,
        who: CertificateSubject | None = None,
        stdin: str = "",
        code: int | None = 0,
        editor: str = "",
    ) -> subprocess.CompletedProcess[str]:
        """Run kubectl and check that it exits with ``code``, unless that is None.

        ``editor`` is the command with which ``kubectl edit`` opens a file.
        """
        home = str(self._directory)
        environment = {"HOME": home, "TMPDIR": home, "PATH": os.defpath, "KUBE_EDITOR": editor}
        with trio.fail_after(_SECONDS):
            done = await trio.run_process(
                self._command(who or certificates.admin(), words),
                stdin=stdin.encode(),
                capture_stdout=True,
                capture_stderr=True,
                check=False,
                env=environment | QUICK_START,
            )
        result = subprocess.CompletedProcess(words, done.returncode, done.stdout.decode(), done.stderr.decode())
        assert code is None or result.returncode == code, result
        return result

    async def start(self, nursery: trio.Nursery, *words: str) -> trio.Process:
        """Start a long-running command with readable output. It is killed when the nursery is cancelled."""
        command = self._command(certificates.admin(), words)
        run = partial(
            trio.run_process, command, check=False, stdout=subprocess.PIPE, env={"HOME": str(self._directory)}
        )
        process: trio.Process = await nursery.start(run)
        return process

    def kubeconfig(self, who: CertificateSubject | None = None) -> Path:
        subject = who or certificates.admin()
        config = self._directory / f"{subject.name.replace('/', '_')}.kubeconfig"
        if not config.exists():
            config.write_text(render_kubeconfig(self.authority, subject, [self._server], dt.datetime.now(dt.UTC)))
        return config

    def _command(self, who: CertificateSubject, words: Sequence[str]) -> list[str]:
        return [_KUBECTL, "--kubeconfig", str(self.kubeconfig(who)), "--cache-dir", str(self._directory), *words]


@asynccontextmanager
async def kubectl_for(api: Api, directory: Path) -> AsyncIterator[Kubectl]:
    """Serve ``api`` to kubectl until the block ends."""
    now = dt.datetime.now(dt.UTC)
    authority, key = ca.create(now), ca.new_key()
    certificate_pem = certificates.issue(authority, key.public_key(), certificates.master("m1", (_HOST,)), now)
    tls = tls_contexts.api_server(TlsIdentity(authority.certificate_pem, certificate_pem, ca.key_to_pem(key)))
    stopping = trio.Event()
    async with trio.open_nursery() as nursery:

        async def serve(task_status: trio.TaskStatus[tuple[str, int]]) -> None:
            await serve_api(api.deps, tls, _HOST, 0, stopping=stopping, task_status=task_status)

        _, port = await nursery.start(serve)
        try:
            yield Kubectl(authority, port, directory)
        finally:
            stopping.set()
