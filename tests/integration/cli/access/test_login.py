"""Tests of single sign-on with a real master, a real identity provider, Chromium and kubectl."""

import json
import os
import pty
import re
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest
import trio
import yaml
from playwright.sync_api import expect

from orchestr8.client.access import Access, load
from orchestr8.client.session import open_client
from tests.cluster.api import until
from tests.cluster.dashboard.browser import TMP, Tab, chromium, new_profile
from tests.cluster.dashboard.lone_master import lone_master
from tests.support.identity_provider.laptop import KUBECTL, Laptop, printed_login_arguments
from tests.support.identity_provider.provider import ACCOUNTS, client, identity_provider, sign_in
from tests.support.macos import AS_ON_MACOS
from tests.support.ports import free_port

pytestmark = pytest.mark.slow

OLD_KUBECTL = str(TMP / "kubernetes-client" / "usr" / "bin" / "kubectl")
SECRET = "a secret with +, % and :"


@pytest.fixture(scope="module")
def master():
    with lone_master() as started:
        yield started


@pytest.fixture(scope="module")
def port():
    return free_port()


@pytest.fixture(scope="module")
def provider(master, port):
    registered = client("orchestr8", f"{master.server}/ui/", f"http://localhost:{port}", secret=SECRET)
    with identity_provider(master.directory / "provider", [registered], minimal=True) as started:
        yield started


@pytest.fixture(scope="module")
def printed(master, provider):
    """Configure single sign-on, and return the arguments of the login command for users."""
    (secret_file := master.directory / "secret").write_text(SECRET)
    options = "--client-id=orchestr8", f"--client-secret-file={secret_file}", f"--ca-file={provider.ca_file}"
    output = master.cli("auth", "oidc", "set", provider.issuer, "--admin-group=ops", *options)
    assert f"  {master.server}/ui/\n  http://localhost:8000\n" in output
    return printed_login_arguments(output)


@pytest.fixture(scope="module")
def browser():
    with chromium(whole=False) as started:
        yield started


@pytest.fixture
def tab(browser, provider, printed):
    provider.configure()
    with new_profile(browser) as profile:
        yield (opened := Tab(profile, "about:blank"))
    assert not opened.errors


@pytest.fixture
def laptop(tmp_path):
    return Laptop(tmp_path)


def test_code_flow_serves_both_clients_and_refreshes_once(master, provider, printed, port, laptop, tab):
    opened = laptop.home / "opened"
    laptop.environment |= AS_ON_MACOS
    laptop.environment["BROWSER"] = f"sh -c 'echo \"$0\" > {opened}' %s"
    with laptop.logging_in(*printed, f"--port={port}") as url, socket.create_connection(("127.0.0.1", port)):
        until("the browser is opened", lambda: opened.exists() and opened.read_text().strip() == url, holds=bool)
        assert "code_challenge_method=S256" in url
        assert tab.page.goto(f"http://localhost:{port}/?state=stale&code=stale").status == 400
        tab.page.goto(url)
        sign_in(tab.page, "alice")
    assert "Logged in as alice@example.org (groups: ops)" in laptop.login_output
    assert "alice@example.org" in laptop.run("auth", "whoami")
    assert "shop" in laptop.run("get", "--raw=/api/v1/namespaces", program=OLD_KUBECTL)

    saved = json.loads(laptop.token_file.read_text())
    assert laptop.token_file.stat().st_mode & 0o777 == 0o600
    assert SECRET not in str(saved)
    logs = [master.directory / "log", *master.directory.glob("data/**/audit/*")]
    visible = laptop.login_output + "".join(path.read_text() for path in (laptop.kubeconfig, *logs))
    assert [secret for secret in (SECRET, saved["id_token"], saved["refresh_token"]) if secret in visible] == []

    laptop.expire_token()
    before = len(provider.grants())
    with ExitStack() as stack:
        for process in [stack.enter_context(laptop.start(KUBECTL, "auth", "whoami")) for _ in range(4)]:
            assert "alice@example.org" in process.communicate(timeout=120)[0]
    assert provider.grants()[before:] == ["refresh_token"]

    tab.page.goto(laptop.run("dashboard").split()[0])
    expect(tab.page.locator("#user")).to_have_text("alice@example.org")

    provider.configure(accounts={"alice": {**ACCOUNTS["alice"], "groups": []}})
    laptop.expire_token()
    assert "cannot list" in laptop.run("get", "nodes", code=5)

    laptop.run("logout")
    assert f"orchestr8 login {master.server}" in laptop.run("get", "--raw=/api", program=KUBECTL, code=1)


def test_device_flow_keeps_other_entries_and_survives_an_outage(master, provider, laptop, tab):
    original = "# my clusters\n" + (master.directory / "admin").read_text()
    laptop.kubeconfig.parent.mkdir()
    laptop.kubeconfig.write_text(original)
    with laptop.logging_in(master.server, "-n", "shop") as url:  # the CA is known from the other context
        tab.page.goto(url)
        expect(tab.page.locator("code")).to_have_text(re.search(r"the code (\S+):", laptop.login_output)[1])
        tab.page.get_by_role("button", name="Continue").click()
        sign_in(tab.page, "bob")
    assert "use-context orchestr8" in laptop.login_output
    assert laptop.kubeconfig.read_text().startswith("# my clusters\n")
    for section in ("clusters", "users", "contexts"):
        assert yaml.safe_load(laptop.kubeconfig.read_text())[section][1:] == yaml.safe_load(original)[section]
    assert re.search('"bob@example.org" cannot list .* "shop"', laptop.run("get", "pods", code=5))

    provider.stop()
    try:
        laptop.edit_tokens(refresh_at=0)
        assert "bob@example.org" in laptop.run("auth", "whoami")
        laptop.expire_token()
        assert provider.issuer in laptop.run("auth", "whoami", code=6)
        laptop.run("get", "nodes", "--context=orchestr8")
    finally:
        provider.start()
    assert re.search("invalid_grant.*\n.*log in again: orchestr8 login", laptop.run("auth", "whoami", code=5))


def test_failed_login_names_the_rule_and_saves_nothing(master, printed, port, laptop, tab):
    output = laptop.log_in(tab.page, "unverified", *printed, f"--port={port}", code=5)
    log = (master.directory / "log").read_text()
    assert "email_verified" in output and "email_verified" in log
    assert not re.search(r"eyJ[\w-]+\.eyJ", output + log)

    with laptop.logging_in(*printed, f"--port={port}", code=5) as url:
        tab.page.goto(url)
        tab.page.get_by_role("link", name="Cancel").click()
    assert "access_denied" in laptop.login_output

    with socket.create_server(("127.0.0.1", port)):
        assert "Address already in use" in laptop.run("login", *printed, f"--port={port}", code=1)
    assert [path.name for path in laptop.home.iterdir()] == ["output"]


def test_python_client_follows_a_changing_token(master):
    admin, tokens = load([master.directory / "admin"]), []
    accounts = "/api/v1/namespaces/shop/serviceaccounts"
    changing = Access(admin.servers, ca_pem=admin.ca_pem, token_source=lambda: tokens[-1])

    async def check():
        async with open_client(admin) as admin_client, open_client(changing) as user_client:
            for name in ("first", "second"):
                await admin_client.request("POST", accounts, {"metadata": {"name": name}})
                tokens.append((await admin_client.request("POST", f"{accounts}/{name}/token", {}))["status"]["token"])
                review = await user_client.request("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", {})
                assert review["status"]["userInfo"]["username"].endswith(name)

    with ThreadPoolExecutor(1) as thread:  # Playwright runs its own event loop in the main thread
        thread.submit(trio.run, check).result()


def test_unknown_ca_needs_its_fingerprint_or_a_confirmation(master, printed, port, laptop):
    assert "--ca-fingerprint" in laptop.run("login", master.server, code=5)
    assert "does not match" in laptop.run("login", master.server, f"--ca-fingerprint={'0' * 64}", code=5)
    impatient = "login", f"{master.server}/ui/", f"--port={port}", "--timeout=0s"
    for answer, code in ((b"\n", 130), (b"y\n", 7)):
        keyboard, terminal = pty.openpty()
        os.write(keyboard, answer)
        assert printed[2] in laptop.run(*impatient, stdin=terminal, code=code)
        os.close(keyboard)
        os.close(terminal)

    laptop.environment["SSL_CERT_FILE"] = str(next(master.directory.glob("data/**/ca.crt")))
    assert "timed out waiting for the login" in laptop.run(*impatient, code=7)


def refuse_scopes(route):
    query = dict(parse_qsl(urlsplit(route.request.url).query))
    route.fulfill(
        status=302, headers={"location": f"{query['redirect_uri']}?error=invalid_scope&state={query['state']}"}
    )


def test_dashboard_explains_failed_logins_and_ends_a_revoked_session(master, provider, tab):
    page, dialog = tab.page, tab.page.get_by_role("dialog", name="Log in to orchestr8")
    page.goto(f"{master.server}/ui/?code=stale&state=stale")
    expect(dialog).to_contain_text("the login was not started in this tab")
    expect(button := page.get_by_role("button", name="Use single sign-on")).to_be_visible()
    tab.check_accessibility()

    provider.configure(accounts={**ACCOUNTS, "bob": {**ACCOUNTS["bob"], "groups": ["system:masters"]}})
    for account, rule in (("unverified", "email_verified"), ("bob", "system:")):
        page.context.clear_cookies()
        button.click()
        sign_in(page, account)
        expect(dialog).to_contain_text(re.compile(f"Single sign-on failed: .*{rule}"))

    page.route(f"{provider.issuer}/auth?*", refuse_scopes, times=1)
    button.click()
    expect(dialog).to_contain_text(re.compile("invalid_scope.* --scope SCOPES"))

    provider.configure(accounts={"carol": {"email": "carol@example.org"}})
    page.context.clear_cookies()
    button.click()
    sign_in(page, "carol")
    expect(page.locator("#user")).to_have_text("carol@example.org")
    expect(page.locator("#said")).to_contain_text("the ID token lacks the claim 'groups'")
    master.cli("certificate", "revoke", "carol@example.org")
    page.reload()
    expect(dialog).to_be_visible()


def test_master_redeems_only_the_grant_that_started_the_login(master, provider, printed, port, laptop, tab):
    with laptop.logging_in(*printed, f"--port={port}", code=5) as url:
        tab.page.goto(url.replace("nonce=", "nonce=other"))
        sign_in(tab.page, "alice")
    assert "nonce does not match" in laptop.login_output

    refresh = {"grant_type": "refresh_token", "refresh_token": "unknown", "issuer": provider.issuer}
    for step, parameters, status, message in (
        ("token", refresh, 401, "invalid_grant"),
        ("token", {**refresh, "issuer": "https://127.0.0.1:1"}, 401, "current identity provider"),
        ("token", {**refresh, "iss": "https://127.0.0.1:1"}, 401, "current identity provider"),
        ("token", {**refresh, "grant_type": "client_credentials"}, 400, "grant_type must be"),
        ("session", refresh, 400, "code is required"),
        ("authorize", {"redirect_uri": "https://127.0.0.1:1/callback"}, 400, "redirect_uri must be"),
        ("device", None, 400, "header is missing"),
    ):
        headers = {"orchestr8-sso": urlencode(parameters)} if parameters else {}
        response = tab.page.request.post(f"{master.server}/ui/sso/{step}", headers=headers)
        assert response.status == status and message in response.text(), response.text()
