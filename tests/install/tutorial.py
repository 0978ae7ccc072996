"""Runs the tutorial and the recovery guide as they are written, on booted systems with S3 and git servers."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.cluster.data import database_images
from tests.cluster.images import archives
from tests.cluster.lab import images
from tests.install import dist, readme
from tests.install.conftest import FILE
from tests.install.machine import Machine, addresses, machines
from tests.install.outside_servers import outside_servers, prepare_host
from tests.support.backup.servers import Garage

TUTORIAL, GUIDE = "docs/guide/tutorial.md", "docs/guide/lost-masters.md"
_VISIT = "curl -fsS --cacert ca.crt --resolve shop.example.org:443:127.0.0.1 https://shop.example.org"


@contextmanager
def open_shop(root: Path, names: Iterable[str], directory: Path) -> Iterator[Shop]:
    """Boot empty hosts with the binary, and start the servers."""
    with machines(root, addresses(*names)) as hosts:
        lab = next(iter(hosts.values())).lab
        with outside_servers(lab, directory) as (s3, repository):
            repository.git("config", "http.receivePack", "true")
            repository.git("config", "receive.denyCurrentBranch", "ignore")
            yield Shop(hosts, s3, repository.url, directory)


class Shop:
    """The tutorial's application, and what its owner keeps outside the cluster."""

    def __init__(self, hosts: dict[str, Machine], s3: Garage, git_url: str, directory: Path) -> None:
        self.hosts, self.s3 = hosts, s3
        self._git_url, self._directory = git_url, directory
        self._kept: dict[str, str] = {}
        for host in hosts.values():
            self._prepare(host)

    def follow_tutorial(self, host: Machine, volume_size: str = "1Gi") -> str:
        """Run every command of the tutorial, and return the output."""
        headings = re.findall(r"^## (.*)", (readme.ROOT / TUTORIAL).read_text(), re.MULTILINE)
        install, *blocks = ["\n".join(block) for heading in headings for block in readme.blocks(heading, TUTORIAL)]
        host.type(install)
        host.type("git config --global user.name Ann; git config --global user.email ann@example.org")
        postgres = database_images.build(f"postgres:{database_images.OLD_POSTGRES}")  # half the size of the new one
        bases = {"busybox:musl": images.busybox(), "postgres:18-trixie": postgres}
        for name, image in bases.items():
            archives.oci(self._directory / "image.tar", image, f"docker.io/library/{name}")
            host.put(self._directory / "image.tar", "/root/image.tar")
            host.type("orchestr8 image load image.tar")
        printed = self.run(host, "\n".join(blocks).replace("postgres db", f"postgres db --size {volume_size}"))
        self._kept = {"key": host.type("cat /var/lib/orchestr8/master/pki/recovery.key")}
        self._kept["ca.crt"] = host.type("cat ca.crt")
        return printed

    def wait_for_backups(self, host: Machine) -> None:
        """Wait until the target has the images in use, and a cluster state that knows them. ``host`` is the leader."""

        def read(command: str) -> dict[str, object]:
            return dict(json.loads(host.type(f"orchestr8 {command} -o json")))

        host.wait_for("the images have backups", lambda: "no backup yet" not in host.type("orchestr8 image list"))
        host.wait_for("the target has the current state", lambda: read("backup target show")["isCurrent"])

    def wipe(self, *names: str) -> None:
        """Cut the power of these hosts at once, and boot them with empty disks."""
        for name in names:
            self.hosts[name].power_off()
        for name in names:
            self.hosts[name].lose_disk()
            self._prepare(self.hosts[name])

    def recovery_commands(self, subcommand: str) -> str:
        """Return the guide's code block that runs this subcommand with a backup target."""
        blocks = ("\n".join(block) for block in readme.blocks("All masters are lost", GUIDE))
        (block,) = (each for each in blocks if subcommand in each and "s3://" in each)
        return block

    def run(self, host: Machine, script: str) -> str:
        """Run commands of the docs, with the address and keys of the real bucket and repository."""
        script = script.replace("https://git.example.org/shop.git", self._git_url)
        script = re.sub(r"s3://[^']+", self.s3.address, script)
        script = re.sub(r"(AWS_\w+)=\w+", lambda match: f"{match[1]}={self.s3.credentials[match[1]]}", script)
        self._hand_over(host)
        return host.run("bash", "-ec", f"cd; exec 2>&1\n{script}").stdout

    def visit(self, host: Machine) -> str:
        """Return the page, through the host's proxy and with the CA from before any loss.

        PostgreSQL accepts TCP connections while it replays its log, so wait until it answers.
        """
        self._hand_over(host)
        host.wait_for("PostgreSQL has started", lambda: host.type("orchestr8 exec deploy/shop -- pg_isready -h db"))
        return host.type(_VISIT)

    def _hand_over(self, host: Machine) -> None:
        for name, text in self._kept.items():
            host.write(f"/root/{name}", f"{text}\n", mode="600")

    def _prepare(self, host: Machine) -> None:
        host.put(dist.built(), FILE)
        prepare_host(host, self.s3)
