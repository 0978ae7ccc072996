"""Tests of `deploy` while real masters of the release 961f5a10 and of this one form a cluster."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8
from tests.support.cli.fixtures import Cli
from tests.support.cli.known_images import record_images
from tests.support.cli.released import VERSION, released_program
from tests.support.ports import free_port

DEPLOY, UNREACHABLE, TIMED_OUT = "deploy --image web:1 --port 80 --timeout 0s", 6, 7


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

    def refusal(self) -> str:
        result = self.cli(DEPLOY)
        assert result.exit_code == UNREACHABLE and not self.cli.ok("get deploy -o name"), result.output
        return " ".join(result.output.split())


def test_deploy_says_what_to_finish_first_and_works_under_a_new_leader(tmp_path: Path) -> None:
    def roles() -> list[str]:
        return [each["role"] for each in json.loads(old.cli.ok("master list -o json"))["masters"]]

    old = LoopbackMaster(tmp_path / "m1", released_program(tmp_path / "release"))
    new = LoopbackMaster(tmp_path / "m2", [ORCHESTR8])
    with ExitStack() as stack:
        old.run("master", "init", "--no-start", "--no-tokens", f"--address={old.address}", *old.identity, old.config)
        old.start(stack)
        old.run("kubeconfig", old.config, "-o", str(old.cli.kubeconfig))
        old.wait_for("get service kubernetes")
        text = old.refusal()
        assert old.address in text and "orchestr8 upgrade FILE" in text
        assert old.cli(f"{DEPLOY} --dry-run").exit_code == UNREACHABLE  # a master plans it

        token = old.cli.ok(f"master add m2 {new.address} --quiet").strip()
        (new.directory / "master.toml").touch()
        paths = f"--own-address={new.address}", f"--config-dir={new.directory}"
        new.run("join", old.address, token, "--master", *new.identity, *paths)
        new.start(stack)
        until("m2 votes", roles, holds=["leader", "voter"].__eq__)
        for each in (old, new):  # an old master does not tell clients that an invited master has joined
            each.run("kubeconfig", each.config, "-o", str(each.cli.kubeconfig))
        text = new.refusal()
        assert f"the leader, m1, still runs version {VERSION}" in text

        old.wait_for(re.findall(r"orchestr8 (master .*? m2)", text)[0])
        record_images(new.cli, "web:1")
        result = old.cli(DEPLOY)  # no pod can start, because there are no nodes
        assert result.exit_code == TIMED_OUT and "deployment.apps/web created" in result.output, result.output
