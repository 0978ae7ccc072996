"""Tests of `deploy` while real masters of the last release and of this version form a cluster."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8
from tests.support.cli.fixtures import Cli
from tests.support.cli.known_images import record_images
from tests.support.cli.released import released_program
from tests.support.ports import free_port

TIMED_OUT = 7


class LoopbackMaster:
    """A master on a loopback address of its own, because `join` assumes the default ports."""

    def __init__(self, directory: Path, program: Sequence[str]) -> None:
        directory.mkdir()
        self.directory, self.program = directory, program
        self.address = "127.{}.{}.1".format(*divmod(free_port(), 256))
        self.cli, self.config = Cli(None, directory / "admin", directory), f"--config={directory}/master.toml"
        self.identity = f"--name={directory.name}", f"--data-dir={directory}/data"
        self._env = {
            "HOME": str(directory),
            "KUBECONFIG": f"{directory}/admin",
            "ORCHESTR8_MASTER_LISTEN": self.address,
        }

    def run(self, *words: str) -> None:
        done = subprocess.run([*self.program, *words], env=self._env, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr

    def start(self, stack: ExitStack) -> None:
        log = stack.enter_context((self.directory / "log").open("w"))
        process = subprocess.Popen([*self.program, "master", self.config], env=self._env, stderr=log)
        stack.enter_context(process)
        stack.callback(process.kill)

    def wait_for(self, line: str) -> None:
        until(f"`{line}` succeeds", lambda: self.cli(line), holds=lambda result: result.exit_code == 0)

    def deploy(self, name: str) -> None:
        result = self.cli(f"deploy --image web:1 --name {name} --port 80 --timeout 0s")
        assert result.exit_code == TIMED_OUT, result.output  # no pod can start, because there are no nodes
        assert f"deployment.apps/{name} created" in result.output


def test_deploy_works_through_a_master_of_one_version_under_a_leader_of_the_other(tmp_path: Path) -> None:
    def roles() -> list[str]:
        return [each["role"] for each in json.loads(old.cli.ok("master list -o json"))["masters"]]

    old = LoopbackMaster(tmp_path / "m1", released_program(tmp_path / "release"))
    new = LoopbackMaster(tmp_path / "m2", [ORCHESTR8])
    with ExitStack() as stack:
        old.run("master", "init", "--no-start", "--no-tokens", f"--address={old.address}", *old.identity, old.config)
        old.start(stack)
        old.run("kubeconfig", old.config, "-o", str(old.cli.kubeconfig))
        old.wait_for("get service kubernetes")
        record_images(old.cli, "web:1")
        old.deploy("alone")

        token = old.cli.ok(f"master add m2 {new.address} --quiet").strip()
        (new.directory / "master.toml").touch()
        paths = f"--own-address={new.address}", f"--config-dir={new.directory}"
        new.run("join", old.address, token, "--master", *new.identity, *paths)
        new.start(stack)
        until("m2 votes", roles, holds=["leader", "voter"].__eq__)
        new.run("kubeconfig", new.config, "-o", str(new.cli.kubeconfig))
        new.deploy("old-leader")

        old.wait_for("master transfer-leadership --to m2")
        until("m2 leads", roles, holds=["voter", "leader"].__eq__)
        old.deploy("new-leader")
