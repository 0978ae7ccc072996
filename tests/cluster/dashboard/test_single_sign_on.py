"""Tests that a single sign-on works on every master, with a real identity provider and a public client."""

import json
import time

import pytest
import yaml
from playwright.sync_api import expect

from tests.cluster.lab.inside import entered
from tests.support.identity_provider.laptop import Laptop, printed_login_arguments
from tests.support.identity_provider.provider import IdentityProvider, client, sign_in

pytestmark = pytest.mark.three_masters

MASTERS = ("m1", "m2", "m3")


@pytest.fixture
def provider(cluster, visit, tmp_path):
    registered = client("orchestr8", f"{visit.server()}/ui/", "http://localhost:8000")
    provider = IdentityProvider(tmp_path / "provider", [registered], "10.77.0.1", 9443)
    try:
        with entered(cluster.lab.segment):
            provider.start()
        yield provider
    finally:
        provider.stop()
        cluster.cli("auth", "oidc", "unset", check=False)


def test_login_works_across_masters_until_it_is_turned_off(cluster, provider, visit, tmp_path):
    options = "--client-id=orchestr8", "--admin-group=ops", f"--ca-file={provider.ca_file}"
    printed = printed_login_arguments(cluster.cli("auth", "oidc", "set", provider.issuer, *options))
    for name in MASTERS:  # a consistent read waits until the master has applied the settings
        cluster.api.at(cluster.lab[name].ip).get("/api/v1/namespaces/default")
    page = visit.open(f"{visit.server()}/ui/#/nodes").page

    def forward_to_m2(route):
        """Act as a load balancer that picks another master for the last step."""
        headers = {**route.request.headers, "origin": visit.server("m2")}
        route.fulfill(response=route.fetch(url=f"{visit.server('m2')}/ui/sso/session", headers=headers))

    page.route("**/ui/sso/session", forward_to_m2)
    with page.expect_response("**/session/masters") as links:
        page.get_by_role("button", name="Use single sign-on").click()
        sign_in(page, "alice")
    expect(page.locator("#user")).to_have_text("alice@example.org")
    assert page.url == f"{visit.server()}/ui/#/nodes"
    (cookie,) = (each for each in page.context.cookies(visit.server()) if each["name"].startswith("__Host-"))
    assert round((cookie["expires"] - time.time()) / 3600) == 8  # the ID token lasts one hour
    (link,) = (each for each in links.value.json()["masters"] if each["name"] == "m3")
    on_m3 = visit.open(f"{link['server']}/ui/#/?login={link['code']}").page
    expect(on_m3.locator("#user")).to_have_text("alice@example.org")

    page.get_by_role("searchbox").first.fill("unsaved")
    page.context.clear_cookies()
    page.get_by_label("Namespace", exact=True).focus()
    with page.context.expect_page() as popup:
        page.get_by_role("button", name="Use single sign-on").click()
    sign_in(popup.value, "alice")
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(page.get_by_role("searchbox").first).to_have_value("unsaved")

    laptop = Laptop(tmp_path, cluster.lab.outside_command)
    laptop.log_in(visit.open("about:blank").page, "alice", *printed, "--flow=browser")
    servers = json.loads(laptop.token_file.read_text())["servers"]
    assert sorted(servers) == sorted(map(visit.server, MASTERS))
    (entry,) = yaml.safe_load(laptop.kubeconfig.read_text())["clusters"]
    assert entry["cluster"]["extensions"][0]["extension"]["servers"] == servers
    laptop.expire_token()
    laptop.edit_tokens(servers=["https://127.0.0.1:1", *servers[1:]])  # the first master refuses connections
    assert "w1" in laptop.run("get", "nodes")

    cluster.cli("auth", "oidc", "unset")
    for name in MASTERS:
        cluster.api.at(cluster.lab[name].ip).get("/api/v1/namespaces/default")
    assert "log in again: orchestr8 login" in laptop.run("get", "nodes", code=5)
    assert "single sign-on is not configured" in laptop.run("login", *printed, code=1)
    on_m3.reload()
    expect(on_m3.get_by_role("dialog", name="Log in to orchestr8")).to_be_visible()
