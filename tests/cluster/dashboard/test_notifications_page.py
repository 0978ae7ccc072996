"""Tests of the Notifications page and `orchestr8 notify`, with a real webhook receiver on the lab network."""

from __future__ import annotations

import json
import re
from contextlib import ExitStack

from playwright.sync_api import expect

from tests.cluster.api import until
from tests.cluster.dashboard.browser import HOSTILE
from tests.cluster.manifests import pod
from tests.support.notifications.receivers import LOGIN, Mailbox, Webhook, server_tls

CLIENT_ADDRESS = "10.77.0.1"
AFFECTED_POD = "pod shop/notifications-waits"
UNSCHEDULABLE = {
    "type": "PodScheduled",
    "status": "False",
    "reason": "Unschedulable",
    "message": HOSTILE,
    "lastTransitionTime": "2020-01-01T00:00:00Z",
}


def button(within, name):
    return within.get_by_role("button", name=name, exact=True)


def add(tab, what, **fields):
    button(tab.page, what).click()
    for label, text in fields.items():
        tab.page.get_by_role("dialog").get_by_label(label, exact=True).fill(text)
    button(tab.page.get_by_role("dialog"), "Add").click()


def test_channels_are_added_tested_and_notified_of_problems(cluster, shop, visit):
    shop.create(pod("notifications-waits", schedulerName="nobody"))
    status = shop.get("Pod", "notifications-waits") | {"status": {"phase": "Pending", "conditions": [UNSCHEDULABLE]}}
    cluster.api.request("PUT", shop.path("Pod", "notifications-waits", "status"), status)
    with cluster.inside(Webhook, CLIENT_ADDRESS).serving() as hook:
        try:
            cluster.cli("notify", "add", "chat", f"http://{hook.place}/all")
            _as_member(cluster, visit("member", "notifications"), hook)
            _as_admin(cluster, visit("admin", "notifications"), hook)
            _as_viewer(visit("viewer", "notifications"))
            _check_alerts_match_status(cluster, hook)
            assert re.search(r"shop +team +webhook at \S+ +shop ", cluster.cli("notify", "list"))
            assert "sent a test message" in cluster.cli("notify", "test", "team", "-n", "shop")
        finally:
            for words in (("chat",), ("mail",), ("team", "-n", "shop")):
                cluster.cli("notify", "remove", *words, check=False)
            shop.delete("Pod", "notifications-waits")
    assert json.loads(cluster.cli("notify", "list", "-o", "json")) == {"channels": []}


def test_email_channel_delivers_over_tls_and_shows_the_result_of_its_test(cluster, visit, tmp_path):
    tab, (tls, authority) = visit("admin", "notifications"), server_tls(tmp_path, CLIENT_ADDRESS)
    dialog, box = tab.page.get_by_role("dialog"), Mailbox(CLIENT_ADDRESS)
    with ExitStack() as stack:
        stack.callback(cluster.cli, "notify", "remove", "post", check=False)
        cluster.inside(stack.enter_context, box.serving(auth_required=True, tls_context=tls))
        button(tab.page, "Add email").click()
        dialog.get_by_text("The server has a private CA").click()
        fields = {"Name": "post", "Server": f"smtp://{CLIENT_ADDRESS}:{box.port}", "CA certificate": authority}
        fields |= {"Recipients": "ops@example.org", "Sender": "cluster@example.org"}
        for label, text in (fields | {"Username": LOGIN["username"], "Password": LOGIN["password"]}).items():
            dialog.get_by_label(label, exact=True).fill(text)
        button(dialog, "Add").click()
        row = tab.page.get_by_role("row").filter(has_text="ops@example.org")
        button(row, "Send a test").click()
        expect(tab.page.get_by_text("Test message sent to post.")).to_be_visible()
        expect(row.locator(".status")).to_have_text("Working")
        envelope, is_encrypted, is_authenticated = box.got[0]
        assert (envelope.rcpt_tos, is_encrypted, is_authenticated) == (["ops@example.org"], True, True)


def _as_member(cluster, tab, hook):
    expect(tab.page.get_by_text("No notification channels in shop yet.")).to_be_visible()
    add(tab, "Add a webhook", Name="team", URL=f"http://{cluster.workers[0].ip}/team")
    dialog = tab.page.get_by_role("dialog")
    expect(dialog.get_by_role("alert")).to_contain_text("one of the cluster's hosts")
    dialog.get_by_label("URL").fill(f"http://jo:open@{hook.place}/team")
    dialog.get_by_label("Format").select_option("json")
    button(dialog, "Add").click()
    button(tab.page, "Send a test").click()
    expect(tab.page.get_by_text("Test message sent to team.")).to_be_visible()
    assert [path for path, body in hook.got if body["test"]] == ["/team"]
    button(tab.page, "Include log lines").click()
    button(dialog, "Include log lines").click()
    expect(button(tab.page, "Omit log lines")).to_be_visible()
    (channel,) = json.loads(cluster.cli("notify", "list", "-n", "shop", "-o", "json"))["channels"]
    assert channel["logsAs"] == "member"
    button(tab.page, "Omit log lines").click()
    expect(button(tab.page, "Include log lines")).to_be_visible()


def _as_admin(cluster, tab, hook):
    button(tab.page, "Add email").click()
    tab.check_accessibility()
    button(tab.page, "Cancel").click()
    add(tab, "Add email", Name="mail", Server="smtp://127.0.0.1:1", Recipients="a@example.org", Sender="b@example.org")
    row = tab.page.get_by_role("row").filter(has_text="a@example.org")
    button(row, "Send a test").click()
    expect(
        tab.page.get_by_text("could not send to mail: the server is unreachable: connection refused")
    ).to_be_visible()
    expect(row.locator(".status")).to_have_text("Failing")
    expect(tab.page.get_by_role("row").filter(has_text="shop/team")).to_contain_text(f"webhook at {hook.place}")
    tab.check_accessibility()
    button(row, "Remove").click()
    button(tab.page.get_by_role("dialog"), "Remove").click()
    expect(row).to_have_count(0)


def _as_viewer(tab):
    expect(tab.page.get_by_role("main")).to_contain_text("permission to list secrets")
    expect(button(tab.page, "Add a webhook")).to_have_count(0)


def _check_alerts_match_status(cluster, hook):
    def alerts_by_path():
        return {path: each for path, body in hook.got for each in body["opened"] if each["hurts"] == AFFECTED_POD}

    received = until("both channels are notified", alerts_by_path, holds=lambda by_path: len(by_path) == 2, seconds=90)
    (listed,) = (each for each in cluster.status()["problems"] if each["hurts"] == AFFECTED_POD)
    assert received == {"/all": listed, "/team": listed}
    assert HOSTILE.rstrip(".") in listed["cause"]
    assert {e["subject"]["namespace"] for path, body in hook.got if path == "/team" for e in body["opened"]} == {"shop"}
