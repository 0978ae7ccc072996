"""A cluster of booted systems with a pushed application, its preview and a Compose project, which all take orders.

Every command is the `orchestr8` that is installed at the time, so this module uses only what the last release has.
"""

from __future__ import annotations

import contextlib
import json
import re
import ssl
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.cluster.api import until
from tests.cluster.data import database_images
from tests.cluster.images import archives
from tests.cluster.ingress.asking import ask
from tests.install.machine import Machine
from tests.support.backup.servers import Garage
from tests.support.cluster.ingress.ingress import wait_for_response
from tests.support.cluster.planned_work.shop import build_shop_image
from tests.support.cluster.planned_work.visitors import Visitors, assert_no_violations, find_violations
from tests.support.git_server import Repository

SECONDS = 1200
WAIT = "--timeout=15m"
_ADDRESS, _BRANCH = "10.0.0.100", "feature/cart"
_POSTGRES = f"postgres:{database_images.OLD_POSTGRES}"
_IMAGE, _VALKEY_IMAGE = f"localhost/{_POSTGRES}", "localhost/valkey:1"  # the first has the shop's program too
_TABLE = "create table if not exists orders (number int)"  # without a key, which would hide a repeated request
# This database has no volume, so a restart of its container shows as lost orders.
_COMPOSE_DATABASE = f"""\
initdb --no-sync -U app /tmp/db; echo 'host all all all trust' >>/tmp/db/pg_hba.conf
echo '{_TABLE}' | postgres --single -D /tmp/db postgres
exec postgres -D /tmp/db -h 0.0.0.0 -k /tmp"""
_COMPOSE = {
    "services": {
        "web": {
            "build": ".",
            "expose": [8080],
            "environment": {"DATABASE_URL": "postgresql://app@db/postgres"},
            "volumes": ["data:/data"],
            "depends_on": {"db": {"condition": "service_healthy"}},
            "restart": "always",
        },
        "db": {
            "image": _IMAGE,
            "user": "999",
            "command": ["sh", "-ec", _COMPOSE_DATABASE],
            "healthcheck": {"test": ["CMD", "pg_isready", "-h", "127.0.0.1", "-U", "app", "-d", "postgres"]},
            "restart": "always",
        },
    },
    "volumes": {"data": {}},
}


def _dockerfile(page: str) -> str:
    return f"FROM {_IMAGE}\nENV VERSION={page} BATCH_MS=200\nEXPOSE 8080\n"


@dataclass
class Site:
    """A Deployment that stores each order in its database and on its volume. Its page is its version."""

    master: Machine
    namespace: str
    deployment: str
    host: str
    trust: str
    visitors: Visitors

    def page(self) -> str:
        """Return the page, or "" if the request is held for too long or the proxy is being replaced."""
        with contextlib.suppress(TimeoutError, ConnectionError, ssl.SSLEOFError):
            return ask(_ADDRESS, self.host, trust=self.trust)[1]
        return ""

    def acknowledged_orders(self) -> set[int]:
        return {each.number for each in self.visitors.visits() if each.is_order and not each.problem}

    def orders_in_database(self) -> list[int]:
        return self._read_numbers("psql $DATABASE_URL -Atc 'select number from orders'")

    def orders_on_volume(self) -> list[int]:
        return self._read_numbers("cat /data/orders")

    def check_orders(self) -> None:
        """Check the requests so far. The visitors continue meanwhile, so ignore their later orders."""
        visits = self.visitors.visits()
        for stored in (self.orders_in_database(), self.orders_on_volume()):
            assert_no_violations(find_violations(visits, (each for each in stored if each < len(visits))))

    def _read_numbers(self, script: str) -> list[int]:
        command = ("exec", "-n", self.namespace, f"deploy/{self.deployment}", "--", "sh", "-c", script)
        return [int(each) for each in self.master.text("orchestr8", *command).split()]


class BusyCluster:
    """The sites ``shop``, ``preview`` and ``wiki``. The caller must be in the lab's network namespace."""

    def __init__(self, hosts: dict[str, Machine], s3: Garage, repository: Repository) -> None:
        self.hosts, self.master = hosts, hosts["m1"]
        self.sites: dict[str, Site] = {}
        self._s3, self._repository = s3, repository

    def run(self, line: str) -> str:
        done = self.master.run("bash", "-c", f"cd; orchestr8 {line}", timeout_seconds=SECONDS)
        print(f"# orchestr8 {line}\n{done.stdout}{done.stderr}", flush=True)
        return done.stdout.strip()

    def items(self, words: str) -> list[dict[str, Any]]:
        return list(json.loads(self.master.type(f"orchestr8 get {words} -o json"))["items"])

    def create_databases(self, directory: Path) -> None:
        shop = build_shop_image(database_images.build(_POSTGRES))
        for name, image in {_IMAGE: shop, _VALKEY_IMAGE: database_images.build("valkey:1")}.items():
            archives.oci(directory / "image.tar", image, name)
            self.master.put(directory / "image.tar", "/root/image.tar")
            self.run("image load image.tar")
        self.run(f"database create postgres db --image {_IMAGE} {WAIT}")
        self.run(f"database create valkey cache --image {_VALKEY_IMAGE} --size 256Mi {WAIT}")

    def deploy_shop(self, version: str) -> None:
        self.run(f"cluster set-address {_ADDRESS} {WAIT}")
        self._repository.commit({"Dockerfile": _dockerfile(f"shop-{version}").encode()})
        self.run(
            f"deploy {self._repository.url} --branch main --every 10s --previews 'feature/*' --host shop.test "
            f"--database db --database cache --volume /data:256Mi {WAIT} "
            f"""--release-command 'psql $DATABASE_URL -c "{_TABLE}"'"""
        )
        self._add_site("shop", "default", "shop", "shop.test", per_second=10)

    def deploy_preview(self, version: str) -> None:
        self._repository.git("checkout", "-q", "--detach")  # so that the branch appears with its own commit
        commit = self._repository.commit({"Dockerfile": _dockerfile(f"preview-{version}").encode()})
        self._repository.git("branch", _BRANCH)
        preview = self._wait_for_preview(commit)
        self._add_site("preview", preview["namespace"], "shop", preview["host"], per_second=2)

    def deploy_wiki(self, version: str) -> None:
        self.master.write("/root/wiki/compose.yaml", json.dumps(_COMPOSE))
        self._release_wiki(version)
        self._add_site("wiki", "wiki", "web", "wiki.test", per_second=2)

    def set_backup_target(self) -> None:
        keys = " ".join(f"--from-literal={name}={value}" for name, value in self._s3.credentials.items())
        self.run(f"create secret generic s3-keys {keys}")
        self.run(f"backup target set '{self._s3.address}' --secret s3-keys")

    def back_up_claim(self, namespace: str, claim: str) -> str:
        """Return the ID of a new backup."""
        (backup,) = re.findall(r"^backed up \S+ as (\w+),", self.run(f"volume backup {claim} -n {namespace}"), re.M)
        return str(backup)

    def release(self, version: str) -> None:
        """Push to both branches, change the Compose project, and check that each site serves its new version."""
        self._push("main", f"shop-{version}")
        self.master.wait_for("the push is served", lambda: self.sites["shop"].page() == f"shop-{version}", SECONDS)
        self._wait_for_preview(self._push(_BRANCH, f"preview-{version}"))
        self._release_wiki(version)
        self.wait_for_operations()
        self.check_pages(version)

    def check_pages(self, version: str) -> None:
        assert [site.page() for site in self.sites.values()] == [f"{name}-{version}" for name in self.sites]

    def wait_for_operations(self) -> None:
        def unsuccessful() -> list[dict[str, Any]]:
            return [each for each in self.items("operations -A") if each.get("status", {}).get("phase") != "Succeeded"]

        until("all operations have succeeded", unsuccessful, holds=lambda found: not found, seconds=300, step=1)

    def containers(self) -> dict[str, str]:
        """Return the container ID of each pod of the sites and their databases."""
        return {
            pod["metadata"]["name"]: pod["status"]["containerStatuses"][0]["containerID"]
            for pod in self.items("pods -A -l pod-template-hash")
        }

    @contextlib.contextmanager
    def under_load(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            for site in self.sites.values():
                stack.enter_context(site.visitors.running())
            yield

    @contextlib.contextmanager
    def stage(self, title: str) -> Iterator[None]:
        """After the block, check that no request has failed, and that each order is stored exactly once."""
        with contextlib.ExitStack() as stack:
            for name, site in self.sites.items():
                stack.enter_context(site.visitors.during(f"{title}, {name}"))
            yield
        for site in self.sites.values():
            site.check_orders()

    def _add_site(self, name: str, namespace: str, deployment: str, host: str, per_second: int) -> None:
        trust = self.master.text("orchestr8", "certificate", "ingress-ca", host, "-n", namespace)
        wait_for_response(_ADDRESS, host, trust=trust)
        visitors = Visitors(_ADDRESS, host, trust, per_second)
        self.sites[name] = Site(self.master, namespace, deployment, host, trust, visitors)

    def _push(self, branch: str, page: str) -> str:
        self._repository.git("checkout", "-q", branch)
        return str(self._repository.commit({"Dockerfile": _dockerfile(page).encode()}))

    def _release_wiki(self, version: str) -> None:
        self.master.write("/root/wiki/Dockerfile", _dockerfile(f"wiki-{version}"))
        self.run(f"deploy wiki --host wiki.test {WAIT}")

    def _wait_for_preview(self, commit: str) -> dict[str, Any]:
        def released() -> list[dict[str, Any]]:
            (source,) = json.loads(self.master.type("orchestr8 get --raw /orchestr8/v1/sources/default"))["items"]
            previews = source["application"]["previews"]
            return [each for each in previews if each["commit"] == commit and each["phase"] in ("Ready", "Failed")]

        self.master.wait_for("the preview is released", released, SECONDS)
        (preview,) = released()
        assert preview["phase"] == "Ready", preview
        return preview
