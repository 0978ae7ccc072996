"""Tests of the Masters page, and of the dashboard while masters fail."""

import re

import pytest
from playwright.sync_api import expect

from tests.cluster import manifests
from tests.cluster.api import until
from tests.cluster.manifests import config_map

pytestmark = pytest.mark.three_masters

_PAGE_NAMES = "async () => (await import('/ui/frame/pages.js')).PAGES.map((each) => each.name)"
_RELOAD_MS = 90_000  # the page reads certificates and backups once a minute, and a slow host may miss a read
_SINGLE_OBJECT_PAGES = ("history", "edit")
_USABLE_BUTTONS = "main button:visible:not([aria-disabled=true], [aria-pressed], [role=tab], th *)"
_READ_ONLY_BUTTONS = {"Copy", "Show", "Search", "Diff", "Log", "Show older", "Search older"}
_READ_ONLY_BUTTONS |= {"Add database", "Add domain", "Add variable", "Add volume"}  # each only adds a row to the form


def _open_every_page(tabs, addresses, header):
    """Check that each page is marked stale, shows content or an error, and offers no write actions."""
    for tab in tabs:
        expect(tab.page.locator("#connection")).to_contain_text(header)
    usable = set()
    for address in addresses:
        for tab in tabs:
            tab.start_navigation(address)
        for tab in tabs:
            tab.wait_drawn()
            expect(tab.page.locator("main > .stack"), address).to_contain_text(re.compile(r"\w+ \w+"))
            expect(tab.page.locator("#connection"), address).to_contain_text(header)
            usable |= {(address, label) for label in tab.page.locator(_USABLE_BUTTONS).all_inner_texts()}
    writing = sorted(each for each in usable if each[1] not in _READ_ONLY_BUTTONS)
    assert not writing, str(writing)


def test_masters_page_for_admin_viewer_and_member(cluster, shop, visit):
    tab = visit("admin", "masters")
    page = tab.page
    shop.create(config_map("masters"))  # causes an fsync for the page to report
    expect(page.get_by_role("table", name="Masters").get_by_text("connected")).to_have_count(3)
    expect(page.locator("main")).to_contain_text(re.compile(r"fsync p99[\d.]+ ms.*All hosts run the same version"))
    expect(page.get_by_role("table", name="Certificates").get_by_role("row", name="w2 node in")).to_be_visible(
        timeout=_RELOAD_MS
    )
    page.get_by_role("button", name="Back up now").first.click()
    expect(page.get_by_role("status")).to_contain_text("Backup created.")
    expect(page.get_by_role("table", name="Backups")).to_contain_text("by hand", timeout=_RELOAD_MS)
    tab.check_accessibility()
    follower = next(name for name in ("m1", "m2") if name != cluster.leader())
    page.get_by_role("button", name=f"Make {follower} leader").click()
    page.get_by_role("dialog").get_by_role("button", name=f"Make {follower} leader").click()
    expect(page.get_by_role("status")).to_contain_text(f"{follower} is now the leader.")
    until(f"{follower} is the leader", cluster.leader, holds=lambda name: name == follower)

    page = visit("viewer", "masters").page
    expect(page.locator("main")).to_contain_text("Only administrators may list backups")
    expect(page.get_by_role("button", name="Back up now")).to_have_count(0)
    expect(visit("member", "masters").page.locator("main")).to_contain_text("permission to get /orchestr8/v1/status")


@pytest.mark.slow
def test_header_reports_lost_master_and_quorum_and_session_survives(cluster, shop, visit):
    shop.create(manifests.deployment("lasting", replicas=1, containers=[manifests.container()]))
    pod = shop.live_pods("lasting", 1)[0]["metadata"]["name"]
    slowly = '{"spec": {"minReadySeconds": 590, "template": {"metadata": {"annotations": {"version": "2"}}}}}'
    # keeps a rollout in progress throughout the test
    cluster.cli("patch", "deployment", "lasting", "-n", "shop", "-p", slowly)
    shop.live_pods("lasting", 2)
    tab, others = visit("admin", "masters"), [visit("member"), visit("viewer")]
    page = tab.page
    lasting = "shop/deployment/lasting"
    addresses = [f"{name}/{lasting}" if name in _SINGLE_OBJECT_PAGES else name for name in page.evaluate(_PAGE_NAMES)]
    addresses += [f"workloads/{lasting}", f"pod/shop/{pod}", "nodes/w1"]
    header, button = page.locator("#connection"), page.get_by_role("button", name="Back up now").first
    expect(header).to_have_text("live")
    page.locator("#elsewhere button").first.wait_for(state="attached")

    others[0].go("problems")
    expect(others[0].page.locator(".all-well, .problem").first).to_be_visible()

    cluster.kill("m1", "master")
    expect(others[0].page.locator("main")).to_contain_text("No contact with the cluster, so its health is unknown")
    expect(others[0].page.locator("main")).not_to_contain_text("No problems")
    expect(header).to_contain_text(re.compile(r"reconnecting, as of \d+ s ago"))
    expect(button).to_be_disabled()
    page.get_by_role("navigation").get_by_text("More").click()
    page.get_by_role("link", name="Audit").click()
    expect(page.locator("main")).to_contain_text("The master is not responding.")
    _open_every_page([tab, *others], addresses, re.compile(r"reconnecting, as of \d+ \w+ ago"))
    for other in others:
        other.page.close()
    tab.go("masters")
    page.get_by_role("button", name="Continue on m2").click()
    expect(page).to_have_url(f"{visit.server('m2')}/ui/#/masters")
    expect(page.get_by_role("row", name="m1 unreachable")).to_be_visible()
    expect(header).to_have_text("live")

    cluster.kill("m3", "master")
    expect(header).to_contain_text(re.compile(r"read-only: no quorum, as of \d+ s ago"))
    expect(button).to_have_attribute("title", re.compile("no quorum"))
    tab.check_accessibility()
    alone = visit("viewer", master="m2")
    expect(alone.page.locator(".problem", has_text="quorum").first).to_be_visible()
    tab.go("audit")
    expect(page.locator("main .notice", has_text="are missing")).to_have_count(2)
    everybody = [tab, visit("member", master="m2"), alone]
    _open_every_page(everybody, addresses, re.compile(r"read-only: no quorum, as of \d+ \w+ ago"))
    tab.go("masters")
    alone.go("nodes")
    expect(alone.page.get_by_role("link", name="w1").first).to_be_visible()
    for address, text in (
        ("workloads/shop/deployment/lasting", "current"),
        (f"pod/shop/{pod}?tab=why", "nodes would fit"),
        (f"pod/shop/{pod}?tab=yaml", "kind: Pod"),
        ("network?tab=connectivity", "any external address"),
        ("timeline/shop/deployment/lasting", "by kubernetes-admin"),
        ("storage", "orchestr8.io/local"),
    ):
        alone.go(address)
        expect(alone.page.locator("main")).to_contain_text(text)

    cluster.kill("m2", "master")
    for name in ("m1", "m2", "m3"):
        cluster.start_master(name)
    expect(header).to_have_text("live", timeout=60_000)
    expect(button).to_be_enabled()
    cluster.wait_masters()
    shop.delete("Deployment", "lasting")
