"""Tests that a channel receives crash logs only while its owner has access, and that the list of channels agrees."""

from __future__ import annotations

import dataclasses
import json

import msgspec
import pytest
import trio.testing

from orchestr8.api.cluster.settings import DEFAULTS
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.master.access.oidc.authenticator import OidcAuthenticator
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.apiserver.owner_groups import follow_owner_groups
from orchestr8.master.main import OWNER_RECORDS, with_oidc
from orchestr8.master.migrations.runner import migrate
from orchestr8.master.notifications import crash_logs
from orchestr8.master.notifications.channels import channels
from orchestr8.master.notifications.decide import Notice
from orchestr8.master.notifications.notifier import POLL_SECONDS, Notifier
from orchestr8.master.notifications.route import NotificationRoute
from orchestr8.master.route_table import ROUTES
from orchestr8.master.status.problems.logins import expiring_logins
from orchestr8.problems import CrashLog, RecentStatus, by_id
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.object_paths import collection_of, role_binding
from tests.support.notifications.channels import HOOK
from tests.support.oidc_issuer import Issuer
from tests.support.problems.listing import made
from tests.support.problems.shared import problem

PATH, JO = "/orchestr8/v1/notifications", "jo@example.org"
CHAT = f"{PATH}/default/chat"
CERTIFICATE = ClientCertificate(JO, ("ops",))


class Master:
    """A master with a provider and a crashing pod. The group ops may edit the pod's namespace."""

    async def start(self, nursery, directory):
        api = self.api = Api()
        self.issuer = Issuer()
        api.store.put(DEFAULTS)
        api.store.put(made("Pod", "web", {"namespace": "default"}))
        await self.configure(self.issuer.entry())
        binding = role_binding("ops", "edit") | {"subjects": [{"kind": "Group", "name": "ops"}]}
        await api.request("POST", collection_of(binding), binding)
        self.oidc = OidcAuthenticator(api.store, api.deps.trust, api.deps.clock, self._request, directory)
        self.notifier = Notifier(dataclasses.replace(api.deps, recent_status_fn=self._status), None, "m1", "", ())
        routes = {"notifications": NotificationRoute(self.notifier).answer}
        api.handler = ApiHandler(with_oidc(dataclasses.replace(api.deps, routes=ROUTES | routes), self.oidc))
        nursery.start_soon(self.oidc.run)
        nursery.start_soon(follow_owner_groups, api.deps, self.oidc.logins, OWNER_RECORDS)
        return self

    async def _status(self):
        return RecentStatus(self.api.deps.clock.now(), {}, {})

    async def _request(self, method, url, _authority):
        status, body = self.issuer.answer(method, url.removeprefix(self.issuer.url))
        return status, json.dumps(body).encode()

    async def configure(self, *entries):
        path, patch = "/apis/orchestr8.io/v1/clustersettings/cluster", {"spec": {"authentication": {"jwt": entries}}}
        await self.api.request("PATCH", path, patch, content_type="application/merge-patch+json")

    async def add_with_logs(self, **credentials):
        await self.api.request("POST", CHAT, HOOK, **credentials)
        await self.api.request("POST", f"{CHAT}/logs", **credentials)

    async def add_with_token(self):
        await self.add_with_logs(who=None, authorization=f"Bearer {self.issuer.token(iat=100)}")

    async def log_in(self, issued_at, *groups):
        await self.oidc.authenticate(self.issuer.token(iat=issued_at, groups=groups))
        await trio.testing.wait_all_tasks_blocked()

    def revoke(self):
        self.api.deps.trust.revoked = {JO: int(self.api.deps.clock.now().timestamp())}

    def record(self):
        (record,) = self.api.store.view().list(ConfigMap, "kube-system")
        return record

    async def logs(self):
        """Return "sent", or the listed reason why an alert has no logs."""
        crash = msgspec.structs.replace(problem("pod default/web"), log=CrashLog("web", "app", previous=False))
        (channel,) = channels(self.api.store.view())
        notice = await crash_logs.with_crash_logs(self.api.deps, channel, Notice(opened=by_id([crash])))
        (listed,) = (await self.api.request("GET", PATH))["channels"]
        assert bool(notice.logs) == bool(listed["logsAs"]) != bool(listed["logsError"])
        return listed["logsError"] or "sent"


@pytest.fixture
async def master(nursery, tmp_path, monkeypatch):
    async def read_tail(*_):
        return b"crashed\n"

    monkeypatch.setattr(crash_logs, "_read_tail", read_tail)
    return await Master().start(nursery, tmp_path)


async def test_logs_follow_the_newest_groups(master):
    await master.add_with_token()
    assert await master.logs() == "sent"
    await master.log_in(200, "guests")
    assert await master.logs() == f"{JO} may no longer read logs: run `orchestr8 notify logs chat -n default`"
    await master.log_in(300, "ops")
    assert await master.logs() == "sent"


async def test_channel_added_with_an_outdated_token_gets_no_logs(master):
    await master.log_in(200)
    await master.add_with_token()
    await trio.testing.wait_all_tasks_blocked()
    assert "may no longer read logs" in await master.logs()


async def test_logs_stop_while_the_provider_is_removed(master):
    await master.add_with_token()
    await master.configure()
    assert "no longer a single sign-on provider" in await master.logs()
    await master.configure(master.issuer.entry())
    assert await master.logs() == "sent"


async def test_logs_pause_30_days_after_the_last_login(master, monkeypatch):
    await master.add_with_token()
    clock = master.api.deps.clock
    monkeypatch.setattr(clock, "_epoch_seconds", clock._epoch_seconds + 30 * 86_400)
    assert "has not used single sign-on for 30 days" in await master.logs()
    assert [each.reason for each in expiring_logins(master.api.store.view(), clock.now())] == ["LoginExpired"]
    now = int(clock.now().timestamp())
    await master.oidc.authenticate(master.issuer.token(iat=now, exp=now + 60))
    await trio.testing.wait_all_tasks_blocked()
    assert await master.logs() == "sent"


async def test_logs_stay_off_after_the_revocation_expires(autojump_clock, master, nursery):
    await master.add_with_logs(who=CERTIFICATE)
    master.revoke()
    assert f"{JO} has lost access" in await master.logs()
    nursery.start_soon(master.notifier.lead, master.api.store)
    await trio.sleep(2 * POLL_SECONDS)
    master.api.deps.trust.revoked = {}
    assert f"{JO} has lost access" in await master.logs()
    await master.api.request("POST", f"{CHAT}/logs", who=CERTIFICATE)
    assert await master.logs() == "sent"


async def test_logs_stop_when_the_service_account_is_replaced(master):
    accounts, account = "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "ci"}}
    await master.api.request("POST", accounts, account)
    await master.add_with_logs(who=ClientCertificate("system:serviceaccount:default:ci", ("ops",)))
    assert await master.logs() == "sent"
    await master.api.request("DELETE", f"{accounts}/ci")
    await master.api.request("POST", accounts, account)
    assert "has lost access" in await master.logs()


async def test_record_of_release_961f5a10_is_followed(master):
    await master.add_with_token()
    owner = {"user": "jo@example.org", "groups": ["ops", "system:authenticated"], "uid": "", "extra": {}}
    theirs = json.dumps(json.loads(master.record().data["owner.json"]) | {"owner": owner})
    master.api.store.put(msgspec.structs.replace(master.record(), data={"owner.json": theirs}))
    assert await migrate(master.api.store, master.api.store.propose, master.api.deps.names)
    assert await master.logs() == "sent"
    master.revoke()
    assert "has lost access" in await master.logs()
    master.api.deps.trust.revoked = {}
    await master.log_in(200, "guests")
    assert "may no longer read logs" in await master.logs()
