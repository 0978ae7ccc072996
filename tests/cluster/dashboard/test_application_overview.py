"""An application's Overview and its request log, compared with the requests and the load that the tests cause."""

from __future__ import annotations

import functools
import json
import re
from contextlib import contextmanager

import pytest
from playwright.sync_api import expect

from tests.cluster.api import until
from tests.cluster.dashboard.people import MEMBER_BINDING
from tests.cluster.dashboard.workload_pages import button, fact, open_tab
from tests.cluster.ingress.asking import ask
from tests.cluster.ingress.conftest import ingress_enabled
from tests.cluster.lab import images
from tests.cluster.lab.inside import entered
from tests.cluster.lab.lab import REGISTRY_HOST
from tests.cluster.lab.registry import REGISTRY, WEB, WEB2
from tests.cluster.space import space
from tests.support.git_server import git_server

pytestmark = pytest.mark.slow
MIB = 1 << 20
COMPOSE = f"""\
services:
  web:
    image: {WEB}
    expose: [8080]
  cache:
    image: {WEB2}
    command: sh -c "head -c {48 * MIB} /dev/zero >/dev/shm/held; exec httpd -f -p 8080"
"""


@contextmanager
def _namespace(cluster, name, role):
    """Yield a command line in a new namespace, in which "member" has only this role."""
    with space(cluster.api, name) as here:
        here.create(MEMBER_BINDING | {"roleRef": MEMBER_BINDING["roleRef"] | {"name": role}})
        yield lambda *words, **options: cluster.cli(*words[:1], "-n", name, *words[1:], timeout_seconds=240, **options)


def _visit(visit, page):
    """Return the member's tab, and the list in which its refused requests collect."""
    tab, refused = visit("member", "?namespace=" + page.split("/")[1]), []
    tab.page.on("response", lambda response: response.status == 403 and refused.append(response.url))
    tab.go(page)
    return tab, refused


def _graph(tab, title):
    return tab.page.get_by_role("figure", name=title, exact=True)


def _send(cluster, namespace, host, count, method="GET", path="/"):
    """Send requests through each proxy in turn, and return their statuses."""
    read_ca = functools.partial(cluster.cli, "certificate", "ingress-ca", host, "-n", namespace, check=False)
    trust = until(f"{host} has a certificate", read_ca, holds=lambda text: "BEGIN CERTIFICATE" in text, seconds=120)
    with entered(cluster.lab.segment):
        proxies = [cluster.workers[number % len(cluster.workers)].ip for number in range(count)]
        return {ask(each, host, path, trust=trust, method=method)[0] for each in proxies}


def _latest(cluster, name):
    return cluster.api.get(f"/orchestr8/v1/app-usage/morning/{name}?minutes=30")["latest"]


def test_figures_are_those_of_the_application_and_not_of_its_neighbour(cluster, visit):
    with ingress_enabled(cluster), _namespace(cluster, "morning", "edit") as cli:
        hosts = ("--host=shop.morning.test", "--host=store.morning.test")
        cli("deploy", "--name=shop", "--port=8080", f"--image={WEB}", *hosts, "--volume=/data", "--storage-class=disk")
        cli("exec", "app/shop", "--", "sh", "-c", f"head -c {40 * MIB} /dev/urandom >/data/rows; sync")
        cli("deploy", "--name=blog", "--port=8080", f"--image={WEB}", "--host=blog.morning.test")
        cli("exec", "app/blog", "--", "sh", "-c", f"head -c {48 * MIB} /dev/zero >/dev/shm/held")
        cli("deploy", "--name=shop", f"--image={WEB2}")
        assert _send(cluster, "morning", "blog.morning.test", 50, path="/healthz") == {200}
        assert _send(cluster, "morning", "blog.morning.test", 2, "POST", "/healthz") == {501}
        assert _send(cluster, "morning", "shop.morning.test", 24, path="/index.html") == {200}
        assert _send(cluster, "morning", "store.morning.test", 12, path="/missing") == {404}
        assert _send(cluster, "morning", "shop.morning.test", 3, "POST", "/index.html") == {501}

        tab, refused = _visit(visit, "apps/morning/shop")
        expect(fact(tab, "Health")).to_contain_text("Healthy")
        expect(fact(tab, "At risk")).to_contain_text("everything")
        expect(_graph(tab, "Requests").locator("strong")).to_have_text("39", timeout=60_000)
        expect(_graph(tab, "Errors").locator("strong")).to_have_text("3")
        expect(_graph(tab, "Response time").locator("strong")).to_have_text(re.compile(r"[\d.]+ ms"))
        expect(_graph(tab, "CPU").locator(".mark")).to_have_count(2)
        expect(tab.page.locator(".usage")).to_contain_text(re.compile(r"releases: web:1 at [\d:]+; web:2 at [\d:]+\."))

        def is_measured():
            (volume,) = (e for e in cluster.api.get("/orchestr8/v1/volumes")["volumes"] if e["namespace"] == "morning")
            shop, blog = _latest(cluster, "shop"), _latest(cluster, "blog")
            has_disk = 40 * MIB < (shop["diskBytes"] or 0) == pytest.approx(volume["allocatedBytes"], rel=0.02)
            return has_disk and (blog["memoryBytes"] or 0) >= 48 * MIB and (shop, blog)

        shop, blog = until("the disk and the memory are measured", is_measured, holds=bool, seconds=300, step=3)
        assert 0 < shop["memoryBytes"] < 48 * MIB and blog["diskBytes"] is None
        button(tab.page, "24 hours").click()
        expect(_graph(tab, "Requests")).to_contain_text("39in the last 24 hours")
        expect(_graph(tab, "Disk").locator("strong")).to_have_text(re.compile(r"\d+ MiB"))
        tab.check_accessibility()
        tab.screenshot("overview")

        panel = open_tab(tab, "Logs")
        button(panel, "Requests").click()
        lines = panel.get_by_role("log").locator("> div")
        expect(lines).to_have_count(39)
        expect(lines.filter(has_text=re.compile(r"404 +\d+ ms GET store.morning.test/missing"))).to_have_count(12)
        tab.check_accessibility()
        tab.screenshot("overview-requests")
        panel.get_by_label("Status").select_option("5xx")
        expect(lines).to_have_count(3)
        assert _send(cluster, "morning", "store.morning.test", 1, "POST", "/healthz") == {501}
        expect(lines.last).to_contain_text("POST store.morning.test/healthz")
        assert not refused


def test_viewer_sees_a_compose_project_from_git_with_its_previews(cluster, visit, tmp_path):
    with (
        ingress_enabled(cluster),
        _namespace(cluster, "watched", "view") as cli,
        git_server(tmp_path, host="10.77.0.1", inside=cluster.inside) as repository,
    ):
        repository.commit({"compose.yaml": COMPOSE.encode()}, "Open the shop")
        repository.git("branch", "feature/cart")
        site = ("--host=shop.watched.test", "--service=web", "--port=8080")
        cli("deploy", repository.url, "--branch=main", "--previews=feature/*", *site)
        assert _send(cluster, "watched", "shop.watched.test", 7, path="/healthz") == {200}

        tab, refused = _visit(visit, "apps/watched/shop")
        expect(_graph(tab, "Requests").locator("strong")).to_have_text("7", timeout=60_000)
        expect(_graph(tab, "Memory").locator("strong")).to_have_text(re.compile(r"(4[89]|5\d) MiB"), timeout=180_000)
        expect(_graph(tab, "Memory").locator(".mark")).to_have_count(1)
        expect(_graph(tab, "Disk")).to_contain_text("the application has no volume")
        expect(tab.page.get_by_role("list", name="Previews")).to_contain_text("Readyfeature/cart", timeout=240_000)
        tab.check_accessibility()
        tab.screenshot("overview-compose")
        tab.go("apps/watched/shop?tab=logs&show=requests")
        expect(tab.page.get_by_role("log").locator("> div")).to_have_count(7)
        assert not refused
        cli("delete", "app/shop")
    until(
        "the preview is deleted",
        lambda: [each["metadata"]["name"] for each in cluster.api.items("/api/v1/namespaces")],
        holds=lambda names: not any(each.startswith("watched-") for each in names),
        seconds=180,
    )


def test_wrong_port_and_waiting_update_are_explained(cluster, visit):
    def push(version):
        with entered(cluster.lab.segment):
            image = images.stack("waiting", "1", images.web(), [{"version": (version, 0o644)}])
            images.push(image, f"{cluster.lab[REGISTRY_HOST].ip}:{REGISTRY.partition(':')[2]}")

    name, image = "a-long-name-" * 4 + "end", f"{REGISTRY}/waiting:1"
    # The settings are deleted when Ingress is turned off again.
    with ingress_enabled(cluster), _namespace(cluster, "ailing", "edit") as cli:
        registries = json.dumps({"spec": {"registries": [{"prefix": REGISTRY, "insecure": True}]}})
        cluster.cli("patch", "clustersettings", "cluster", "--type=merge", f"--patch={registries}")
        push(b"one")
        cli("deploy", f"--name={name}", "--port=80", f"--image={image}", check=False)
        tab, refused = _visit(visit, f"apps/ailing/{name}")
        expect(fact(tab, "Health")).to_contain_text(re.compile("Down.*connection refused on port 80 of"))
        expect(fact(tab, "Latest release")).to_contain_text("port 80 refuses connections from other pods")
        tab.screenshot("overview-wrong-port")

        cli("deploy", f"--name={name}", "--port=8080", f"--image={image}", "--every=2s", "--min-age=3h")
        expect(fact(tab, "Health")).to_contain_text("Healthy")
        push(b"two")
        waiting = r"An update of waiting:1 is waiting for its minimum age, which it reaches at \d+ \w+ 20\d\d"
        expect(tab.page.get_by_role("tabpanel")).to_contain_text(re.compile(waiting), timeout=90_000)

        probe = '{"op": "replace", "path": "/spec/template/spec/containers/0/ports/0/containerPort", "value": 81}'
        cli("patch", f"deployment/{name}", "--type=json", f"--patch=[{probe}]")
        expect(fact(tab, "Health")).to_contain_text("connection refused on port 81", timeout=180_000)
        expect(fact(tab, "Health")).to_contain_text("Next: edit the application, and set its port to 8080")
        tab.check_accessibility()
        tab.screenshot("overview-ailing")
        fact(tab, "Health").get_by_role("link", name="Show the logs").click()
        expect(tab.page.get_by_role("log")).to_be_visible()
        assert not refused
