"""Tests of ID tokens over time: key rotation, outages, restarts and changed settings. The clock is virtual."""

from __future__ import annotations

import json
from contextlib import asynccontextmanager

import pytest
import trio
from structlog.testing import capture_logs

from orchestr8.api.cluster.settings import DEFAULTS
from orchestr8.errors import Unauthenticated
from orchestr8.master.access.oidc.authenticator import OidcAuthenticator
from orchestr8.master.access.oidc.provider import REFRESH_SECONDS, RETRY_SECONDS
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.main import with_oidc
from tests.support.apiserver.local_api import EPOCH_SECONDS, Api
from tests.support.oidc_issuer import ABSENT, DISCOVERY, Issuer, web_key

pytestmark = pytest.mark.usefixtures("inline_threads")
SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"
RBAC = "/apis/rbac.authorization.k8s.io/v1"
MERGE = "application/merge-patch+json"


class Master(Api):
    def __init__(self, directory):
        super().__init__()
        self.issuer, self.directory, self.delay_seconds = Issuer(), directory, 0.1
        self.store.put(DEFAULTS)

    @asynccontextmanager
    async def running(self):
        self.oidc = OidcAuthenticator(self.store, self.deps.trust, self.deps.clock, self._request, self.directory)
        self.handler = ApiHandler(with_oidc(self.deps, self.oidc))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.oidc.run)
            yield
            nursery.cancel_scope.cancel()

    async def _request(self, method, url, _authority):
        await trio.sleep(self.delay_seconds)
        status, body = self.issuer.answer(method, url.removeprefix(self.issuer.url))
        return status, body if isinstance(body, bytes) else json.dumps(body).encode()

    async def configure(self, *entries):
        await self.request("PATCH", SETTINGS, {"spec": {"authentication": {"jwt": entries}}}, content_type=MERGE)

    async def rejection(self, token):
        """Return the reason why the token is rejected, or "" if it is accepted."""
        answer = await self.call("GET", "/version", who=None, authorization=f"Bearer {token}")
        assert answer.status in (200, 401), answer.body
        return answer.value.get("message", "")


@pytest.fixture
async def master(tmp_path):
    master = Master(tmp_path)
    await master.configure(master.issuer.entry())
    return master


async def test_new_key_works_at_once_and_withdrawn_key_stops_working(master, autojump_clock):
    old, new = master.issuer.token(), master.issuer.token(key="second")
    async with master.running():
        assert not await master.rejection(old)
        master.issuer.keys.append(web_key("second"))
        assert not await master.rejection(new) and not await master.rejection(old)
        master.issuer.keys = [{"kty": "oct", "k": "AAAA"}, {"kty": "RSA", "n": 1, "e": []}, {}, web_key("second")]
        await trio.sleep(REFRESH_SECONDS + 1)
        assert "matches no known key" in await master.rejection(old)
        assert not await master.rejection(new)


async def test_unknown_keys_cause_one_fetch_in_ten_seconds(master, autojump_clock):
    async with master.running():
        assert not await master.rejection(master.issuer.token())
        master.issuer.requests.clear()
        for number in range(25):
            assert await master.rejection(master.issuer.token(kid=str(number)))
            await trio.sleep(1)
        assert master.issuer.requests.count(("GET", "/keys", None)) == 3


async def test_saved_keys_are_used_after_a_restart_unless_their_source_changed(master, autojump_clock):
    token = master.issuer.token()
    async with master.running():
        assert not await master.rejection(token)
    master.delay_seconds = float("inf")
    async with master.running():
        assert not await master.rejection(token)
        await master.configure(master.issuer.entry(issuer={"certificateAuthority": ""}))
        assert "still being fetched" in await master.rejection(token)
        assert not await master.rejection("secret")
        await master.request("GET", SETTINGS)


async def test_master_recovers_from_a_damaged_file_when_the_provider_returns(master, autojump_clock):
    token = master.issuer.token()
    async with master.running():
        assert not await master.rejection(token)
    (file,) = master.directory.iterdir()
    file.write_text('{"source":')
    master.issuer.is_down = True
    async with master.running():
        assert "its keys cannot be fetched" in await master.rejection(token)
        master.issuer.is_down = False
        await trio.sleep(RETRY_SECONDS + 1)
        assert master.oidc.verify(token).identity.user == "jo@example.org"


@pytest.mark.parametrize("path", [DISCOVERY, "/keys"])
@pytest.mark.parametrize("body", [b"<html>", b"[]", b"{}", b'{"keys": [1]}', b'{"issuer": "\xff"}'])
async def test_malformed_response_keeps_the_last_keys(master, autojump_clock, path, body):
    async with master.running():
        assert not await master.rejection(master.issuer.token())
        master.issuer.canned["GET", path] = 200, body
        assert "its keys cannot be fetched" in await master.rejection(master.issuer.token(key="second"))
        assert not await master.rejection(master.issuer.token(sub="another"))


@pytest.mark.parametrize(
    ("claims", "reason"),
    [
        ({"aud": "grafana"}, "issuer.audiences: it was issued for ['grafana'], not for ['o8']"),
        ({"email": ABSENT}, "claimMappings.username: the claim 'email' is missing"),
        ({"email_verified": False}, "claimMappings.username: email_verified is not true"),
        ({"email": "system:node:w1"}, "claimMappings.username: 'system:node:w1' begins with system:"),
        ({"groups": "system:masters"}, "claimMappings.groups: 'system:masters' begins with system:"),
        ({"groups": ABSENT, "_claim_names": {"groups": "a"}}, "distributed claims are not supported"),
        ({"sub": "7"}, "claimValidationRules[0]: the claim 'sub' must be '42'"),
        ({"groups": ["guests"]}, "userValidationRules[0]: guests may not log in"),
    ],
)
async def test_rejection_names_the_rule_and_never_the_token(master, autojump_clock, claims, reason):
    user_rule = {"expression": "!('guests' in user.groups)", "message": "guests may not log in"}
    rules = {"claimValidationRules": [{"claim": "sub", "requiredValue": "42"}], "userValidationRules": [user_rule]}
    await master.configure(master.issuer.entry(**rules))
    token = master.issuer.token(**claims)
    async with master.running():
        with capture_logs() as logs:
            messages = [await master.rejection(token) for _ in range(2)]
    assert reason in messages[1] and [each["why"] for each in logs] == messages[:1]
    assert not any(part in f"{logs}{messages}" for part in token.split("."))


async def test_malformed_tokens_are_rejected(master, autojump_clock):
    odd_claims = ({"exp": float("nan")}, {"exp": 10**400}, {"email": "\ud800"}, {"iss": "\ud800"})
    async with master.running():
        for token in ("a.b.c", "..", "é.é.é", "e30.W10.", *(master.issuer.token(**each) for each in odd_claims)):
            assert await master.rejection(token)


async def test_cached_token_expires_except_for_open_streams(master, autojump_clock):
    token, opened = master.issuer.token(exp=EPOCH_SECONDS + 60), master.deps.clock.now()
    async with master.running():
        assert not await master.rejection(token)
        await trio.sleep(61)
        assert "has expired" in await master.rejection(token)
        assert master.oidc.verify(token, opened)


async def test_revocation_rejects_older_tokens_of_that_user(master, autojump_clock):
    token, trust = master.issuer.token, master.deps.trust
    old = token(iat=100)
    async with master.running():
        assert not await master.rejection(old)
        trust.use(trust.authorities, {"jo@example.org": 100})
        assert "revoked" in await master.rejection(old) and "revoked" in await master.rejection(token(iat=ABSENT))
        assert not await master.rejection(token(iat=161)) and not await master.rejection(token(iat=100, email="ann"))


@pytest.mark.parametrize(("ahead", "was_used"), [(30, False), (60, False), (30, True), (900, True)])
async def test_revocation_covers_a_provider_whose_clock_is_ahead(master, autojump_clock, ahead, was_used):
    def now():
        return int(master.deps.clock.now().timestamp())

    old, trust = master.issuer.token(iat=now() + ahead), master.deps.trust
    session = (master.issuer.url, "jo@example.org", now() + ahead)
    async with master.running():
        assert not was_used or not await master.rejection(old)
        trust.use(trust.authorities, {"jo@example.org": now()})
        await trio.sleep(62)
        assert not await master.rejection(master.issuer.token(iat=now() + ahead))
        await trio.sleep(ahead)
        assert "revoked" in await master.rejection(old)
        with pytest.raises(Unauthenticated, match="revoked"):
            master.oidc.check_session(session[0], master.oidc.fingerprint(session[0]), *session[1:])


async def test_changed_settings_apply_to_cached_tokens_and_sessions(master, autojump_clock):
    token, url = master.issuer.token(), master.issuer.url
    async with master.running():
        assert not await master.rejection(token)
        session = (url, master.oidc.fingerprint(url), "jo@example.org", 100)
        master.oidc.check_session(*session)
        await master.configure(master.issuer.entry(issuer={"audiences": ["other"]}))
        assert "issuer.audiences" in await master.rejection(token)
        with pytest.raises(Unauthenticated, match="settings have changed"):
            master.oidc.check_session(*session)
        await master.configure()
        master.issuer.requests.clear()
        await trio.sleep(2 * REFRESH_SECONDS)
        assert await master.rejection(token) == "Unauthorized" and not master.issuer.requests


async def test_only_administrators_change_the_settings(master, autojump_clock):
    meta, editor = {"metadata": {"name": "settings"}}, ClientCertificate("ed", ())
    rule = {"apiGroups": ["orchestr8.io"], "resources": ["*"], "verbs": ["*"]}
    binding = {"roleRef": {"kind": "ClusterRole", "name": "settings"}, "subjects": [{"kind": "User", "name": "ed"}]}
    await master.request("POST", f"{RBAC}/clusterroles", meta | {"rules": [rule]})
    await master.request("POST", f"{RBAC}/clusterrolebindings", meta | binding)
    await master.request("PATCH", SETTINGS, {"spec": {"images": {"parallelPulls": 2}}}, who=editor, content_type=MERGE)
    before = (await master.request("GET", SETTINGS))["spec"]
    other = {"metadata": {"name": "cluster"}, "spec": {"authentication": {"jwt": [master.issuer.entry("/other")]}}}
    login = {"spec": {"authentication": {"login": {"clientSecret": {"name": "another"}}}}}
    answers = [await master.call("PATCH", SETTINGS, each, who=editor, content_type=MERGE) for each in (other, login)]
    answers.append(await master.call("DELETE", SETTINGS, who=editor))
    await master.request("PATCH", f"{SETTINGS}/status", other, who=editor, content_type=MERGE)
    assert (await master.request("GET", SETTINGS))["spec"] == before
    await master.request("DELETE", SETTINGS)
    answers.append(await master.call("POST", SETTINGS.removesuffix("/cluster"), other, who=editor))
    for answer in answers:
        assert answer.status == 403 and "only a cluster administrator" in answer.value["message"]
