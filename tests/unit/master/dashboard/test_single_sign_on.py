"""Tests of logins against models of common providers. test_login.py in the integration tests uses a real provider."""

import dataclasses
import json
import random
from contextlib import asynccontextmanager
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest
import trio

from orchestr8.api.cluster.settings import DEFAULTS
from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.access.oidc.authenticator import OidcAuthenticator
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.dashboard.sessions import BrowserSessions
from orchestr8.master.main import with_oidc
from tests.support.apiserver.local_api import Api
from tests.support.dashboard.masters import HOST, Browser
from tests.support.identity_provider import models
from tests.support.identity_provider.models import CLIENT_SECRET, ProviderModel
from tests.support.oidc_issuer import ABSENT, MAPPINGS

pytestmark = pytest.mark.usefixtures("inline_threads")
SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"
REVIEW = "/apis/authentication.k8s.io/v1/selfsubjectreviews"
LOOPBACK, DASHBOARD = "http://localhost:8000", f"https://{HOST}/ui/"
JO = ("jo@example.org", ["ops", "system:authenticated"])
MODELS = [each for each in vars(models).values() if isinstance(each, type) and issubclass(each, ProviderModel)]


class Master(Api):
    def __init__(self, model, directory):
        super().__init__()
        self.model = model
        model.now = lambda: self.deps.clock.now().timestamp()
        self.store.put(DEFAULTS)
        data = {"clientSecret": CLIENT_SECRET.encode()}
        self.store.put(Secret(metadata=ObjectMeta(name="sso", namespace="kube-system"), data=data))
        self.oidc = OidcAuthenticator(self.store, self.deps.trust, self.deps.clock, self._request, directory)
        deps = with_oidc(self.deps, self.oidc)
        sessions = BrowserSessions(deps, f"https://{HOST}", random.Random(1), None)
        self.handler = ApiHandler(
            dataclasses.replace(deps, verifier=sessions.verify, dashboard_fn=sessions.answer_page)
        )

    async def _request(self, _method, url, _authority, body=None, headers=None):
        return self.model.answer(url.removeprefix(self.model.url), body, (headers or {}).get("Authorization", ""))

    async def configure(self, scopes=(), **rules):
        entry = {"issuer": {"url": self.model.url, "audiences": ["o8"]}, "claimMappings": MAPPINGS, **rules}
        login = {"clientSecret": {"name": "sso"} if self.model.secret else None, "scopes": scopes}
        patch = {"spec": {"authentication": {"jwt": [entry], "login": login}}}
        await self.request("PATCH", SETTINGS, patch, content_type="application/merge-patch+json")

    async def step(self, name, **parameters):
        return await self.call("POST", f"/ui/sso/{name}", who=None, host=HOST, orchestr8_sso=urlencode(parameters))

    async def authorization_query(self, redirect_uri=LOOPBACK):
        return dict(parse_qsl(urlsplit((await self.step("authorize", redirect_uri=redirect_uri)).value["url"]).query))

    async def log_in(self, flow="browser"):
        """Return the response to the last step of a flow."""
        if flow == "device":
            started = await self.step("device", flow="device")
            return await self.step("token", **started.value["grant"]) if started.status == 200 else started
        started = (await self.step("authorize", redirect_uri=DASHBOARD if flow == "dashboard" else LOOPBACK)).value
        code = self.model.approve(started["url"])["code"]
        return await self.step("session" if flow == "dashboard" else "token", **started["grant"], code=code)

    async def refresh(self, tokens):
        """Send only the parameters that every release of the command line saves and sends."""
        grant = {"grant_type": "refresh_token", "refresh_token": tokens["refreshToken"], "issuer": tokens["issuer"]}
        return await self.step("token", **grant)

    async def user_of(self, answer):
        """Return the name and groups that the API derives from the credential in a login's response."""
        assert answer.status == 200, answer.body
        token = answer.value.get("idToken")
        how = {"who": None, "authorization": f"Bearer {token}"} if token else Browser(answer).how
        user = (await self.request("POST", REVIEW, {}, **how))["status"]["userInfo"]
        return user["username"], user["groups"]


@pytest.fixture
def running(tmp_path):
    @asynccontextmanager
    async def run(model, **settings):
        master = Master(model, tmp_path)
        await master.configure(**settings)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(master.oidc.run)
            yield master
            nursery.cancel_scope.cancel()

    return run


@pytest.mark.parametrize("secret", [CLIENT_SECRET, ""], ids=["confidential", "public"])
@pytest.mark.parametrize("kind", MODELS)
async def test_every_flow_logs_in_and_keeps_the_groups_after_a_refresh(running, kind, secret, autojump_clock):
    model = kind()
    model.secret = secret
    groups = {"claim": "groups_direct" if kind is models.GitLabModel else "groups", "prefix": ""}
    async with running(model, claimMappings=MAPPINGS | {"groups": groups}) as master:
        assert await master.user_of(await master.log_in("dashboard")) == JO
        for flow in ("browser", "device"):
            answer = await master.log_in(flow)
            assert await master.user_of(answer) == JO and answer.value["warnings"] == []
            for _ in range(2):
                await trio.sleep(13)
                answer = await master.refresh(answer.value)
                assert await master.user_of(answer) == JO


@pytest.mark.parametrize("kind", [ProviderModel, models.DexModel])
async def test_login_survives_a_scope_that_was_added_since(running, kind, autojump_clock):
    async with running(kind(), scopes=["email", "offline_access"]) as master:
        tokens = (await master.log_in()).value
        await master.configure()
        assert await master.user_of(await master.refresh(tokens)) == JO


async def test_spent_refresh_token_is_sent_only_once(running, autojump_clock):
    async with running(model := ProviderModel()) as master:
        tokens = (await master.log_in()).value
        await master.refresh(tokens)
        model.token_requests.clear()
        assert "invalid_grant" in (await master.refresh(tokens)).value["message"]
        assert len(model.token_requests) == 1


@pytest.mark.parametrize("flow", ["browser", "device", "dashboard"])
@pytest.mark.parametrize(
    ("kind", "fix"),
    [
        (ProviderModel, "verify the address at the provider"),
        (models.AutheliaModel, "verify the address at the provider"),
        (models.AuthentikModel, "authentik's default scope mapping"),
        (models.AuthentikModel, "--username-claim preferred_username"),
        (models.KeycloakModel, "turn on Email verified"),
        (models.PocketIdModel, "Mark as verified"),
    ],
)
async def test_unverified_address_is_rejected_with_the_setting_to_change(running, kind, fix, flow, autojump_clock):
    async with running(model := kind()) as master:
        model.account["email_verified"] = False
        answer = await master.log_in(flow)
    assert answer.status == 401 and "email_verified is not true" in answer.value["message"]
    assert fix in answer.value["message"]


@pytest.mark.parametrize(
    ("kind", "claims", "fix"),
    [
        (models.AutheliaModel, {"email": ABSENT}, "claims_policy"),
        (models.EntraModel, {"email": ABSENT}, "Add optional claim"),
        (models.EntraModel, {"groups": ABSENT, "_claim_names": {"groups": "a"}}, "Groups assigned to the application"),
    ],
)
async def test_missing_claim_is_rejected_with_the_setting_to_change(running, kind, claims, fix, autojump_clock):
    async with running(model := kind()) as master:
        model.account |= claims
        assert fix in (await master.log_in()).value["message"]


@pytest.mark.parametrize(
    ("kind", "fix"),
    [
        (ProviderModel, "--groups-claim CLAIM"),
        (models.EntraModel, "Add groups claim"),
        (models.GitLabModel, "--groups-claim groups_direct"),
        (models.GoogleModel, "Google sends no groups"),
        (models.KeycloakModel, "Group Membership mapper"),
        (models.OktaModel, "Groups claim filter"),
    ],
)
async def test_missing_groups_cause_a_warning_but_empty_groups_do_not(running, kind, fix, autojump_clock):
    async with running(model := kind()) as master:
        model.account["groups"] = ABSENT
        (warning,) = (await master.log_in()).value["warnings"]
        assert fix in warning and (await master.log_in("dashboard")).value["warning"] == warning
        model.account["groups"] = []
        assert bool((await master.log_in()).value["warnings"]) == (kind is models.GitLabModel)


async def test_missing_refresh_token_names_the_setting_to_change(running, autojump_clock):
    model = models.AuthentikModel()
    model.scopes = ("openid", "email", "profile")  # authentik's default
    async with running(model) as master:
        assert "scope mapping for offline_access" in (await master.log_in()).value["warnings"][0]


async def test_scopes_that_the_settings_leave_out_are_not_requested_another_way(running, autojump_clock):
    async with running(models.AutheliaModel(), scopes=["email"]) as master:
        query = await master.authorization_query()
        assert list(json.loads(query["claims"])["id_token"]) == ["email", "email_verified"]
        assert not query.keys() & {"access_type", "prompt"}
        assert "add offline_access to the scopes" in (await master.log_in()).value["warnings"][1]


@pytest.mark.parametrize("kind", [ProviderModel, models.GoogleModel])
async def test_dashboard_asks_for_no_refresh_token(running, kind, autojump_clock):
    async with running(kind()) as master:
        query = await master.authorization_query(DASHBOARD)
    assert "offline" not in str(query) and not query.keys() & {"prompt", "claims"}


async def test_claims_of_all_rules_are_requested(running, autojump_clock):
    mappings = {
        "username": {"expression": "claims.preferred_username"},
        "groups": {"expression": "claims.?roles.orValue([])"},
        "uid": {"claim": "sub"},
        "extra": [{"key": "example.org/team", "valueExpression": "claims['https://example.org/team']"}],
    }
    rules = [{"claim": "hd", "requiredValue": "example.org"}, {"expression": "claims.acr == '2' && !claims.guest"}]
    async with running(models.AutheliaModel(), claimMappings=mappings, claimValidationRules=rules) as master:
        requested = json.loads((await master.authorization_query())["claims"])["id_token"]
    assert list(requested) == ["guest", "hd", "https://example.org/team", "preferred_username", "roles"]


@pytest.mark.parametrize("flow", ["browser", "device"])
async def test_wrong_secret_is_reported_as_such(running, flow, autojump_clock):
    async with running(model := models.OktaModel()) as master:
        model.secret = "rotated"
        message = (await master.log_in(flow)).value["message"]
    assert "(invalid_client); an administrator must compare" in message and message.endswith("settings at the provider")


async def test_invalid_client_for_only_the_device_flow_suggests_the_browser(running, autojump_clock):
    def refuse(form):
        raise models.OAuthRefusal("invalid_client")

    async with running(model := models.GoogleModel()) as master:
        model.start_device_flow = refuse
        assert "for web clients; otherwise use --flow browser" in (await master.log_in("device")).value["message"]


async def test_refused_device_flow_names_the_setting_to_change(running, autojump_clock):
    async with running(model := models.KeycloakModel()) as master:
        model.refusal = "unauthorized_client"
        assert "enable OAuth 2.0 Device Authorization Grant" in (await master.log_in("device")).value["message"]
        model.refusal = "invalid_scope"
        assert "--scope SCOPES" in (await master.log_in("device")).value["message"]


@pytest.mark.parametrize("value", [None, 1, "text", {}, [{}]])
async def test_odd_values_in_the_discovery_document_are_tolerated(running, value, autojump_clock):
    model = ProviderModel()
    names = ("claims", "prompt_values", "scopes", "token_endpoint_auth_methods", "claims_parameter")
    model.metadata = {f"{name}_supported": value for name in names}
    async with running(model) as master:
        assert await master.user_of(await master.log_in()) == JO
