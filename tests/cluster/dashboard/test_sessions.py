"""Tests of what remains after a logout, an expiry or the loss of a master."""

from __future__ import annotations

import datetime as dt
import re

import pytest
from playwright.sync_api import expect

from orchestr8.pki import bearer_tokens, files
from tests.cluster.api import until
from tests.cluster.dashboard.people import login_link
from tests.cluster.dashboard.workload_pages import button
from tests.cluster.manifests import config_map

NEW_LINK = """async () => (await (await import("/ui/lib/ui.js")).api.post("/orchestr8/v1/session/link")).code"""
STATUS = """(token) => fetch("/version", { headers: { authorization: `Bearer ${token}` } }).then((r) => r.status)"""
GREEN = """() => [...document.querySelectorAll("main *")]
  .filter((each) => each.checkVisibility() && getComputedStyle(each).color === "rgb(20, 113, 61)").length"""


def _login_dialog(tab):
    return tab.page.get_by_role("dialog", name="Log in to orchestr8")


def _log_in(tab, text):
    tab.page.get_by_label("Link or token").fill(text)
    button(tab.page, "Log in").click()


def _open_new(tab, resource):
    tab.go(f"objects/{resource}?namespace=shop")
    button(tab.page, "Create").click()
    return tab.page.get_by_label("YAML")


def test_drafts_belong_to_one_form_and_one_login(people, visit):
    tab = visit("member")
    other = visit.open(f"{visit.server()}/ui/", beside=tab)
    other.wait_drawn()
    for each in (tab, other):
        _open_new(each, "configmaps").fill("private: notes")
        each.page.keyboard.press("Escape")
    expect(_open_new(tab, "services")).to_have_value(re.compile("kind: Service"))
    tab.page.keyboard.press("Escape")
    expect(_open_new(tab, "configmaps")).to_have_value("private: notes")
    tab.page.keyboard.press("Escape")

    _open_new(tab, "secrets").fill("kind: Secret")
    tab.page.keyboard.press("Escape")
    questions = []
    tab.page.on("dialog", lambda question: (questions.append(question.type), question.dismiss()))
    with tab.page.expect_event("dialog"):
        tab.page.evaluate("setTimeout(() => location.reload())")

    button(tab.page, "Log out").click()
    for each in (tab, other):
        expect(_login_dialog(each)).to_be_visible()
        assert "private" not in each.page.evaluate("JSON.stringify(sessionStorage)")
    assert questions == ["beforeunload"]
    expect(_login_dialog(tab)).not_to_contain_text("could not be ended")
    _log_in(tab, login_link(people["admin"], visit.server()))
    tab.wait_drawn()
    expect(_open_new(tab, "configmaps")).to_have_value(re.compile("kind: ConfigMap"))


def test_used_link_says_who_is_still_logged_in(people, visit):
    link = login_link(people["admin"], visit.server())
    visit.open(link).wait_drawn()
    tab = visit("viewer")
    beside = visit.open(link, beside=tab)
    tab.page.goto(link)
    for each in (tab, beside):
        expect(each.page.locator(".toast")).to_contain_text(re.compile("still logged in as viewer.*already used"))


@pytest.mark.slow
def test_session_and_link_expire_with_their_token(cluster, shop, visit):
    shop.create({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "brief"}})
    lasting = cluster.api.request("POST", shop.path("ServiceAccount", "brief", "token"), {})["status"]["token"]
    tab = visit.open(f"{visit.server()}/ui/")
    expect(_login_dialog(tab)).to_be_visible()
    # The API issues no token for less than ten minutes.
    authority = files.load_authority(cluster.masters[0].path_on_disk("/var/lib/orchestr8/master/pki"))
    now = dt.datetime.now(dt.UTC)
    claims = bearer_tokens.verify((authority.certificate,), lasting, now)
    token = bearer_tokens.sign(authority, claims, now, dt.timedelta(seconds=15))
    _log_in(tab, token)
    tab.wait_drawn()
    code = tab.page.evaluate(NEW_LINK)

    until("the token is rejected", lambda: tab.page.evaluate(STATUS, token), holds=(401).__eq__)
    tab.page.evaluate(f"void ({NEW_LINK})().catch(() => null)")  # an open stream lasts until it is next reopened
    expect(_login_dialog(tab)).to_contain_text("Your session has expired")
    _log_in(tab, token)
    expect(_login_dialog(tab)).to_contain_text("This token is invalid or has expired.")
    _log_in(tab, f"{visit.server()}/ui/#/?login={code}")
    expect(_login_dialog(tab)).to_contain_text("this link has expired")
    _log_in(tab, lasting)
    expect(_login_dialog(tab)).to_have_count(0)
    shop.delete("ServiceAccount", "brief")


@pytest.mark.slow
def test_master_without_power_turns_every_page_grey_and_fails_the_logout(cluster, visit):
    tabs = [visit("admin", page) for page in ("problems", "nodes")]
    for tab in tabs:
        expect(tab.page.locator("#connection")).to_have_text("live")
        assert tab.page.evaluate(GREEN) > 0
    cluster.lab["m1"].power_off()
    for tab in tabs:
        warning = tab.page.get_by_role("complementary", name="Connection")
        expect(warning).to_contain_text("This page shows the last known state", timeout=10_000)
        assert tab.page.evaluate(GREEN) == 0
    expect(tabs[0].page.locator("main")).not_to_contain_text(re.compile("No problems|Masters"), use_inner_text=True)
    expect(button(tab.page, "Add node")).to_have_attribute("title", re.compile("changes are disabled"))
    tab.check_accessibility()

    button(tab.page, "Log out").click()
    expect(_login_dialog(tab)).to_contain_text("This browser is logged out, but the session could not be ended")
    expect(tab.page.locator("#frame")).to_be_hidden()
    assert tab.page.evaluate("localStorage['orchestr8.key']") is None


@pytest.mark.slow
@pytest.mark.three_masters
def test_page_on_a_follower_saves_after_the_leader_loses_power(cluster, shop, visit):
    shop.create(config_map("failover", text="before"))
    leader = cluster.leader()
    follower = next(each.name for each in cluster.masters if each.name != leader)
    tab = visit("member", "edit/shop/configmap/failover", master=follower)
    masters = visit("admin", "masters", master=follower)
    area = tab.page.get_by_label("YAML")
    area.fill(area.input_value().replace("before", "after"))
    cluster.lab[leader].power_off()
    expect(masters.page.get_by_role("row", name=f"{leader} unreachable")).to_be_visible()
    expect(masters.page.get_by_role("table", name="Masters").get_by_text("leader", exact=True)).to_be_visible()
    expect(tab.page.locator("#connection")).to_have_text("live")
    for name in ("Review", "Save"):
        button(tab.page, name).click()
    expect(tab.page.locator(".toast")).to_have_text("ConfigMap failover was saved.")
    cluster.repair()
    assert shop.get("ConfigMap", "failover")["data"] == {"text": "after"}
    shop.delete("ConfigMap", "failover")
