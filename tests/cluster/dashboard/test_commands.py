"""Tests that each page shows a valid CLI command, and that the command prints the page's URL."""

from __future__ import annotations

import pytest

from orchestr8.master.dashboard.files import STATIC_DIR
from tests.cluster import manifests
from tests.cluster.dashboard.workload_pages import check_commands
from tests.support.cli.pages import parsed

ADDRESSES = (
    *("problems", "masters", "audit", "whatif", "whatif?drain=w1", "sources", "notifications", "nodes", "nodes/w1"),
    *("workloads", "databases", "pod", "network", "storage", "timeline", "logs", "objects/configmaps"),
    *(f"{page}/shop/deployment/named" for page in ("workloads", "logs", "timeline", "history", "edit")),
    *("timeline/-/node/w1", "images", "access", "settings", "add-node", "apps", "apps/shop/named"),
)


@pytest.fixture
def named(shop):
    shop.create(manifests.deployment("named", replicas=0))
    yield
    shop.delete("Deployment", "named")


def test_each_page_shows_a_command_that_links_back(named, visit, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "image.tar").touch()  # the parser checks that the file of `image load` exists
    pages = {each.stem for each in (STATIC_DIR / "pages").glob("*.js")}
    assert pages - {each.partition("/")[0] for each in ADDRESSES} == {"deploy"}
    tab = visit("admin", "deploy")
    parsed(tab.page.locator(".page-command code").inner_text())  # this command prints the application's URL instead
    for address in ADDRESSES:
        tab.go(address)
        check_commands(tab, address.partition("?")[0])
