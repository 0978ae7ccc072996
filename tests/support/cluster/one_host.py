"""One host that runs `orchestr8 up` and has nothing but a base image, and a shell on it."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8
from tests.cluster.conftest import MakeLab
from tests.cluster.images import archives
from tests.cluster.lab import Lab, images
from tests.cluster.lab.inside import entered

BUSYBOX = "docker.io/library/busybox:musl"
# This server starts slowly, keeps connections alive, and drops them at once on SIGTERM.
DOCKERFILE = f"""\
FROM {BUSYBOX}
EXPOSE 8080
CMD trap exit TERM; sh /start || exit; sleep 1; nc -ll -p 8080 -e sh /serve & wait
COPY serve start /
"""
SERVE = r"""
body="VERSION $COLOR"
while read -r line; do
  [ ${#line} -gt 1 ] || { sleep 0.05; printf 'HTTP/1.1 200 OK\r\nContent-Length: %s\r\n\r\n%s' ${#body} "$body"; }
done
"""


class Shell:
    """A root shell on the host, in the directory ``name``."""

    def __init__(self, lab: Lab, name: str) -> None:
        self.host, self.directory = lab["h1"], lab.directory / name
        self.directory.mkdir(exist_ok=True)

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        env = {"PATH": f"{Path(ORCHESTR8).parent}:{os.environ['PATH']}"}
        return self.host.run(
            ["bash", "-ec", script], check=False, env=env, cwd=str(self.directory), timeout_seconds=400
        )

    def __call__(self, script: str) -> str:
        done = self.run(script)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def write_application(self, version: str, start: str = "") -> None:
        for name, text in {
            "Dockerfile": DOCKERFILE,
            "serve": SERVE.replace("VERSION", version),
            "start": start,
        }.items():
            (self.directory / name).write_text(text)

    def trust_as_printed(self, printed: str) -> str:
        (command,) = re.findall(r"orchestr8 certificate .*> \S+\.ca\.crt", printed)
        return self(f"cd /tmp; {command}; cat {command.split()[-1]}")

    def wait_for_old_pods(self, namespace: str) -> None:
        pods = f"orchestr8 get pods -n {namespace} -o json"
        until(
            "the old pods are gone", lambda: self(pods), holds=lambda text: "deletionTimestamp" not in text, seconds=90
        )


@contextmanager
def one_host(session_lab_of: MakeLab) -> Iterator[Lab]:
    with session_lab_of("h1") as lab:
        log = lab.directory / "up.log"
        with log.open("wb") as file:
            lab["h1"].popen([ORCHESTR8, "up"], stdout=file, stderr=file)
        shell = Shell(lab, "images")
        archives.oci(shell.directory / "a.tar", images.busybox(), BUSYBOX)
        until("`up` is ready", log.read_text, holds=lambda text: "orchestr8 is ready" in text, seconds=120)
        shell("orchestr8 wait node/h1 --for condition=Ready; orchestr8 image load a.tar")
        with entered(lab.segment):
            yield lab
