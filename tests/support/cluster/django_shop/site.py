"""The shop on a cluster of one host."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence

from orchestr8.api.patch import MERGE_PATCH
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.lab import Lab, images, registry
from tests.cluster.lab.inside import entered
from tests.cluster.lab.lab import REGISTRY, REGISTRY_HOST
from tests.cluster.space import Space
from tests.support.cluster.django_shop import image
from tests.support.cluster.django_shop.versions import FIRST_VERSION, INSERT_PRODUCTS, Version
from tests.support.cluster.planned_work.visitors import Visitors

HOST, NAMESPACE = "shop.lab", "shop"  # the project in the image has both names too
PAGES = ("/", "/about/", "/static/site.css", "/products/1/", "/products/2/", "/products/3/")
COUNTED_PORT = 9999  # copies send packets to this port of the registry's host
OPERATIONS = f"/apis/ops.orchestr8.io/v1/namespaces/{NAMESPACE}/operations"
_COMMAND_SECONDS = 900
_REGISTRY_PORT = REGISTRY.partition(":")[2]
_REQUESTS_PER_SECOND = 5


class DjangoShop:
    """The application ``shop`` and its database ``db``."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.space = cluster, Space(cluster.api, NAMESPACE)
        self._outside = cluster.lab[REGISTRY_HOST].ip
        self._registry = f"{self._outside}:{_REGISTRY_PORT}"  # only the hosts know its name
        self._base = image.build_base()

    def install(self, database_size: str) -> None:
        api, plain_http = self.cluster.api, {"spec": {"registries": [{"prefix": REGISTRY, "insecure": True}]}}
        api.request("PATCH", "/apis/orchestr8.io/v1/clustersettings/cluster", plain_http, media_type=MERGE_PATCH)
        self.cli("create", "namespace", NAMESPACE)
        postgres = database_images.push(self.cluster, f"postgres:{database_images.OLD_POSTGRES}")
        self.cli("database", "create", "postgres", "db", f"--image={postgres}", f"--size={database_size}")
        images.push(self._base, self._registry)
        self.publish(FIRST_VERSION)
        variables = {"OUTSIDE_HOST": self._outside, "SERVICE_PORT": _REGISTRY_PORT, "COUNTED_PORT": COUNTED_PORT}
        self.deploy(
            *(f"--host={HOST}", f"--port={image.PORT}", "--health-path=/health", "--database=db"),
            f"--release-command={image.MIGRATE}",
            *(f"--env={name}={value}" for name, value in variables.items()),
        )
        self.query(INSERT_PRODUCTS)

    def cli(self, *arguments: str) -> str:
        return self.cluster.cli("-n", NAMESPACE, *arguments, timeout_seconds=_COMMAND_SECONDS)

    def publish(self, version: Version) -> str:
        """Move the tag to the version, and return its digest."""
        images.push(built := image.build_version(self._base, version), self._registry)
        return built.digest

    def deploy(self, *options: str) -> str:
        return self.cli("deploy", "--name=shop", f"--image={REGISTRY}/{image.NAME}:{image.TAG}", *options)

    def query(self, sql: str) -> list[str]:
        return self.cli("exec", "deploy/db", "--", "psql", "-U", "app", "-Atc", sql).splitlines()

    @contextlib.contextmanager
    def visited(self, pages: Sequence[str]) -> Iterator[Visitors]:
        """Load the site. The block begins once the node has counted two rounds of visits, so it knows every page."""

        def count_requests() -> int:
            sites = self.cluster.api.items(f"/orchestr8/v1/traffic/{NAMESPACE}?minutes=30")
            return sum(each["total"]["requests"] for each in sites)

        trust = self.cli("certificate", "ingress-ca", HOST)
        visitors = Visitors(self.cluster.workers[0].ip, HOST, trust, _REQUESTS_PER_SECOND, pages)
        with visitors.running():
            until("visits are counted", count_requests, holds=lambda count: count > 4 * len(pages), seconds=180, step=1)
            yield visitors

    def wait_until_copies_are_gone(self) -> None:
        def list_leftovers() -> set[str]:
            names = {each["metadata"]["name"] for each in api.items("/api/v1/namespaces")}
            names |= {each["spec"]["claimRef"]["namespace"] for each in api.items("/api/v1/persistentvolumes")}
            return {each for each in names if each.startswith(f"{NAMESPACE}-")}

        api = self.cluster.api
        until("the copies and their volumes are gone", list_leftovers, holds=lambda left: not left, seconds=300, step=1)


@contextlib.contextmanager
def open_django_shop(lab: Lab, database_size: str = "512Mi") -> Iterator[DjangoShop]:
    """Serve the first version on the lab's only host, and enter the clients' network."""
    (host,) = lab.hosts
    with Cluster(lab, [host.name], [host.name]) as cluster, entered(lab.segment):
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        shop = DjangoShop(cluster)
        shop.install(database_size)
        yield shop
