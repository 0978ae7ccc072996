"""Tests of login by link, token and certificate, and of logout without losing typed input."""

import base64
import pty
import re
import select
import subprocess

import pytest
import yaml
from playwright.sync_api import expect

from tests.cluster.cluster import ORCHESTR8
from tests.cluster.dashboard.people import login_link
from tests.cluster.lab.registry import BUSYBOX


def login_dialog(tab):
    return tab.page.get_by_role("dialog", name="Log in to orchestr8")


def paste(tab, text):
    tab.page.get_by_label("Link or token").fill(text)
    tab.page.get_by_role("button", name="Log in", exact=True).click()


def on_a_terminal(cluster, *words):
    ours, theirs = pty.openpty()
    environment = ["env", f"KUBECONFIG={cluster.kubeconfig}", f"HOME={cluster.lab.directory / 'client'}"]
    with open(ours, "rb", buffering=0) as screen, open(theirs, "wb") as terminal:
        subprocess.run(cluster.lab.outside_command([*environment, ORCHESTR8, *words]), stdout=terminal, check=True)
        shown = b""
        while not re.search(rb"login=\S+\s", shown) and select.select([screen], [], [], 10)[0]:
            shown += screen.read(4096)
        return shown.decode()


@pytest.mark.three_masters
def test_login_link_works_once_and_relogin_keeps_the_page(cluster, shop, people, visit):
    printed = on_a_terminal(
        cluster, "run", "login", "-n", "shop", f"--image={BUSYBOX}", "--restart=Never", "--", "true"
    )
    link = re.search(r"https://\S+", printed)[0]
    tab = visit.open(link)
    expect(tab.page.locator("h1")).to_contain_text("login")
    assert tab.page.url.endswith("/ui/#/pod/shop/login")
    shop.delete("Pod", "login")

    late = visit.open(link.replace(link.split("/ui/")[0], visit.server("m3")))
    expect(login_dialog(late)).to_contain_text("this link has expired or was already used")
    late.check_accessibility()

    tab.go("nodes")
    tab.page.get_by_role("searchbox").first.fill("half a thou")
    tab.page.context.clear_cookies()
    tab.page.get_by_label("Namespace", exact=True).focus()
    expect(login_dialog(tab)).to_contain_text("Your session has expired")
    tab.page.keyboard.press("Escape")
    paste(tab, cluster.cli("dashboard"))
    expect(login_dialog(tab)).to_have_count(0)
    expect(tab.page.get_by_role("searchbox").first).to_have_value("half a thou")


def test_token_session_ends_with_its_account_and_logout_covers_all_tabs(cluster, shop, people, visit):
    shop.create({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "login"}})
    token = cluster.api.request("POST", shop.path("ServiceAccount", "login", "token"), {})["status"]["token"]
    tab = visit.open(f"{visit.server()}/ui")
    paste(tab, f"{token}ü")
    expect(login_dialog(tab)).to_contain_text("This token is invalid")
    paste(tab, f" {token} ")
    expect(tab.page.locator("#user")).to_have_text("system:serviceaccount:shop:login")
    assert tab.page.evaluate("document.cookie") == ""
    shop.delete("ServiceAccount", "login")
    tab.start_navigation("workloads")  # not a click: the live stream may already have opened the login dialog
    paste(tab, login_link(people["viewer"], visit.server()))
    expect(tab.page.locator("#user")).to_have_text("viewer")

    second = visit.open(f"{visit.server()}/ui/", beside=tab)
    second.wait_drawn()
    cookies, key = tab.page.context.cookies(), tab.page.evaluate("localStorage['orchestr8.key']")
    tab.page.get_by_role("button", name="Log out").click()
    for each in (tab, second):
        expect(login_dialog(each)).to_be_visible()
        expect(each.page.locator("#frame")).to_be_hidden()
    tab.page.context.add_cookies(cookies)
    with_copy = "(key) => fetch('/api/v1/pods', {headers: {authorization: `Session ${key}`}}).then((r) => r.status)"
    assert tab.page.evaluate(with_copy, key) == 401


@pytest.mark.three_masters
def test_certificate_logs_in_automatically_but_not_cross_origin(cluster, people, visit):
    user = yaml.safe_load((cluster.lab.directory / "member.kubeconfig").read_text())["users"][0]["user"]
    pem = {
        part: base64.b64decode(user[f"client-{name}-data"]) for part, name in (("cert", "certificate"), ("key", "key"))
    }
    tab = visit.open(f"{visit.server()}/ui/", client_certificates=[{"origin": visit.server(), **pem}])
    expect(tab.page.locator("#user")).to_have_text("member")
    expect(tab.page.get_by_label("Namespace", exact=True).locator("option")).to_have_text(["shop"])

    elsewhere = visit.open(f"{visit.server('m2')}/version", beside=tab)
    link = f"{visit.server()}/orchestr8/v1/session/link"
    for page, status in ((tab.page, 200), (elsewhere.page, 401)):
        with page.expect_response(link) as answer:
            page.evaluate("(url) => void fetch(url, {method: 'POST', mode: 'no-cors', credentials: 'include'})", link)
        assert answer.value.status == status
    socket = f"{visit.server().replace('https', 'wss')}/api/v1/namespaces/shop/pods/none/exec?command=id&stdout=1"
    for page, refusal in ((tab.page, "response code: 404"), (elsewhere.page, "Authentication failed")):
        with page.expect_console_message(lambda message: "WebSocket" in message.text) as logged:
            page.evaluate("(url) => void new WebSocket(url, 'v5.channel.k8s.io')", socket)
        assert refusal in logged.value.text
