"""Tests of dashboard sessions, which work on every master and share their credential's permissions and lifetime."""

from types import SimpleNamespace

import pytest
import trio

from orchestr8 import limits
from orchestr8.master.apiserver.transport.headers import build_request
from orchestr8.pki import ca
from orchestr8.pki.authorities import Authorities, Step
from tests.support.dashboard.masters import (
    HOST,
    ROOT,
    SESSION,
    Browser,
    certificate,
    let_edit,
    log_in,
    masters,
    open_link,
)

ACCOUNTS = "/api/v1/namespaces/default/serviceaccounts"
LOGOUTS = "/api/v1/namespaces/kube-system/configmaps/orchestr8-logouts"
CHROMIUM = "Mozilla/5.0 (X11; Linux x86_64)"


async def new_code(api, who=ROOT):
    return (await api.request("POST", f"{SESSION}/link", who=who))["code"]


async def robots_token(api):
    await api.request("POST", ACCOUNTS, {"metadata": {"name": "robot"}})
    await let_edit(api, "system:serviceaccount:default:robot", "default")
    return (await api.request("POST", f"{ACCOUNTS}/robot/token", {"spec": {"expirationSeconds": 600}}))["status"][
        "token"
    ]


async def test_login_link_works_once_on_any_master_and_writes_nothing():
    m1, m2, m3 = masters(3)
    code = await new_code(m1)
    answers = []

    async def use(api):
        answers.append(await open_link(api, code))

    async with trio.open_nursery() as nursery:
        for api in (m2, m3, m2):
            nursery.start_soon(use, api)
    await use(m1)
    assert sorted(each.status for each in answers) == [200, 401, 401, 401]
    assert "orchestr8 dashboard" in answers[-1].value["message"]
    browser = Browser(min(answers, key=lambda each: each.status))
    assert [await browser.status_at(api) for api in (m1, m2, m3)] == [200, 200, 200]
    assert (m1.store.proposals, m1.store.barriers) == (0, 3)  # one barrier for each of the three list requests


async def test_login_link_expires_or_is_displaced_by_newer_links(autojump_clock):
    m1, _ = masters()
    others = await new_code(m1, certificate("jo"))
    codes = [await new_code(m1) for _ in range(limits.LOGIN_LINKS_PER_USER + 1)]
    assert [(await open_link(m1, code)).status for code in (others, *codes[:2], "", "x")] == [200, 401, 200, 401, 401]
    await trio.sleep(limits.LOGIN_LINK_SECONDS)
    assert (await open_link(m1, codes[2])).status == 401


async def test_session_requires_a_matching_cookie_and_key():
    m1, _ = masters()
    answer = await m1.call("POST", SESSION, who=ROOT, host=HOST)
    assert answer.headers["set-cookie"].startswith("__Host-orchestr8-6443=")
    assert answer.headers["set-cookie"].endswith("; Path=/; Secure; HttpOnly; SameSite=Strict")
    root, jo = Browser(answer), await log_in(m1, who=certificate("jo"))
    cookie = root.how["cookie"].rpartition("=")[2]
    for changed in (
        {"cookie": ""},
        {"authorization": ""},
        {"authorization": "Session"},
        {"authorization": jo.how["authorization"]},
        {"authorization": f"Bearer {cookie}"},
        {"authorization": f"Bearer Session {root.about['key']} {cookie}"},
        {"cookie": root.how["cookie"][:-9]},
    ):
        assert await root.status_at(m1, **changed) == 401, changed
    assert (await root.status_at(m1), await jo.status_at(m1)) == (200, 403)


async def test_session_renewal_is_limited_by_the_certificate_expiry(autojump_clock):
    m1, m2 = masters()
    idle = limits.SESSION_IDLE_SECONDS
    first = await log_in(m1, who=certificate("root", "system:masters", seconds=1.5 * idle))
    await trio.sleep(idle - 1)
    renewed = Browser(await m2.call("GET", SESSION, **first.how))
    await trio.sleep(2)
    assert (await first.status_at(m1), await renewed.status_at(m1)) == (401, 200)
    await trio.sleep(idle / 2)
    assert await renewed.status_at(m1) == 401


async def test_revoking_a_certificate_invalidates_its_sessions_and_links():
    m1, _ = masters()
    browser, code, trust = await log_in(m1, who=ROOT), await new_code(m1), m1.deps.trust
    trust.use(trust.authorities, {"root": int(m1.deps.clock.now().timestamp())})
    assert (await browser.status_at(m1), (await open_link(m1, code)).status) == (401, 401)


@pytest.mark.parametrize("end", ["expires", "account is deleted", "CA is replaced"])
async def test_session_is_invalidated_together_with_its_token(autojump_clock, end):
    m1, m2 = masters()
    token, pods, trust = await robots_token(m1), "/api/v1/namespaces/default/pods", m1.deps.trust
    browser = await log_in(m1, authorization=f"Bearer {token}")
    old, new = trust.authorities.current, ca.create(m1.deps.clock.now())
    trust.use(Authorities(old, new, 1, Step.SIGN), {})
    browser = Browser(await m1.call("GET", SESSION, **browser.how))  # signed by the new CA
    assert await browser.status_at(m2, pods) == 200
    if end == "expires":
        await trio.sleep(600)
    elif end == "account is deleted":
        await m1.request("DELETE", f"{ACCOUNTS}/robot")
    else:
        trust.use(Authorities(new, None, 1), {})
    assert await browser.status_at(m2, pods) == 401


async def test_logout_applies_on_every_master_and_its_record_expires(autojump_clock):
    m1, m2 = masters()
    browser, other = await log_in(m1, who=ROOT), await log_in(m1, who=ROOT)

    async def link_to_m2():
        (link,) = (await m1.request("GET", f"{SESSION}/masters", **browser.how))["masters"]
        assert link["server"] == "https://m2:6443"
        return link["code"]

    code = await link_to_m2()
    assert await link_to_m2() == code
    moved, unused = Browser(await open_link(m2, code)), await link_to_m2()
    assert "Max-Age=0" in (await m1.call("DELETE", SESSION, **browser.how)).headers["set-cookie"]
    assert [await each.status_at(m2) for each in (browser, moved, other)] == [401, 401, 200]
    assert (await open_link(m2, unused)).status == 401

    await trio.sleep(limits.SESSION_IDLE_SECONDS + limits.LOGIN_LINK_SECONDS + 1)
    await m1.request("DELETE", SESSION, **(await log_in(m1, who=ROOT)).how)
    assert len((await m1.request("GET", "/api/v1/namespaces/kube-system/configmaps/orchestr8-logouts"))["data"]) == 1


async def test_logout_above_the_limit_ends_all_logins_of_that_user(mock_clock):
    (m1, m2), jo = masters(), certificate("jo", "system:masters")
    other, root = await log_in(m1, who=jo), await log_in(m1, who=ROOT)
    for number in range(1, limits.LOGOUTS_PER_USER + 4):
        browser = await log_in(m1, who=jo)
        link = (await m1.request("POST", f"{SESSION}/link", **browser.how))["code"]
        assert await browser.status_at(m2) == 200
        await m1.request("DELETE", SESSION, **browser.how)
        assert (await browser.status_at(m2), (await open_link(m1, link)).status) == (401, 401)
        assert await other.status_at(m2) == (200 if number <= limits.LOGOUTS_PER_USER else 401)
    assert await root.status_at(m2) == 200
    assert len((await m1.request("GET", LOGOUTS))["data"]) == limits.LOGOUTS_PER_USER + 1


async def test_full_record_of_logouts_grows_by_one_entry_per_account(monkeypatch):
    monkeypatch.setattr(limits, "LOGOUTS_KEPT", 1)
    m1, _ = masters()
    for user in ("ann", "bob", *(f"system:serviceaccount:shop:robot{number}" for number in range(3))):
        browser = await log_in(m1, who=certificate(user))
        await m1.request("DELETE", SESSION, **browser.how)
        assert await browser.status_at(m1) == 401
    assert len((await m1.request("GET", LOGOUTS))["data"]) == 3


async def test_session_lists_the_namespaces_of_the_users_bindings():
    m1, _ = masters()
    await let_edit(m1, "jo", "other")
    about = [(await log_in(m1, who=who)).about for who in (ROOT, certificate("jo"), certificate("nobody"))]
    assert [(each["everywhere"], each["namespaces"]) for each in about] == [
        (True, ["default", "kube-system", "other"]),
        (False, ["other"]),
        (False, []),
    ]


async def test_audit_log_records_link_requests_but_not_anonymous_requests():
    entries = []
    m1, _ = masters(audit=SimpleNamespace(record=entries.append))
    code = await new_code(m1)
    await open_link(m1, "wrong")
    await m1.call("POST", "/orchestr8/v1/wake/default/shop", who=None)
    assert [each.user for each in entries] == ["root"] and code not in repr(entries)


async def test_unsupported_identities_cannot_log_in():
    m1, _ = masters()
    for how, status, words in (
        ({"who": None}, 401, "Unauthorized"),
        ({"who": ROOT, "impersonate_user": "jo"}, 400, "--as"),
        ({"who": certificate("system:node:w1", "system:nodes")}, 403, "master or node cannot log in"),
        ({"who": certificate("jo", *(f"group-{number:060}" for number in range(60)))}, 400, "too long"),
    ):
        answer = await m1.call("POST", SESSION, **how)
        assert answer.status == status and words in answer.value["message"]


async def test_cross_origin_browser_requests_are_rejected_but_other_clients_work():
    m1, _ = masters()
    browser, token = await log_in(m1, who=ROOT), await robots_token(m1)
    by_certificate = {"who": ROOT, "authorization": ""}
    for origin, changed, status in (
        (f"https://{HOST}", {}, 200),
        (f"https://{HOST}", by_certificate, 200),
        ("https://m.example:30443", {}, 401),
        ("https://m.example:30443", by_certificate, 401),
        ("null", by_certificate, 401),
        ("http://localhost:8001", {**by_certificate, "x_forwarded_for": "127.0.0.1"}, 200),
        ("http://localhost", {**by_certificate, "user_agent": "Go-http-client/1.1"}, 200),
        ("https://tool.example", {"authorization": f"Bearer {token}"}, 200),
    ):
        assert await browser.status_at(m1, ACCOUNTS, origin=origin, **{"user_agent": CHROMIUM, **changed}) == status


def test_websocket_passes_the_session_key_as_a_subprotocol():
    headers = {"upgrade": "websocket", "sec-websocket-protocol": "v5.channel.k8s.io, session.orchestr8.a-b_C"}
    assert build_request("GET", "/", headers, b"", None, "").headers["authorization"] == "Session a-b_C"
