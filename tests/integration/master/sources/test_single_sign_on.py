"""Tests of sources whose owner logs in through a provider. The masters share a store, but not what they have seen."""

import json

import msgspec
import pytest
import trio.testing

from orchestr8.api.cluster.settings import DEFAULTS
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.errors import Unavailable
from orchestr8.master.access.oidc.authenticator import OidcAuthenticator
from orchestr8.master.apiserver import owner_groups
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.main import OWNER_RECORDS, with_oidc
from orchestr8.master.sources import record
from orchestr8.master.status.problems.logins import expiring_logins
from tests.support.apiserver.object_paths import collection_of, role_binding
from tests.support.apiserver.samples import config_map
from tests.support.oidc_issuer import Issuer

KEY, JO = record.key_of("default", "shop"), "jo@example.org"
SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"


class Masters:
    def __init__(self, leader):
        self.leader, self.issuer = leader, Issuer()

    async def start(self, nursery, directory):
        api = self.leader.api
        api.store.put(DEFAULTS)
        await self.configure(self.issuer.entry(), self.issuer.entry("/other"))
        binding = role_binding("ops", "edit") | {"subjects": [{"kind": "Group", "name": "ops"}]}
        await api.request("POST", collection_of(binding), binding)
        first, self.follower = (
            OidcAuthenticator(api.store, api.deps.trust, api.deps.clock, self._request, directory / name)
            for name in ("m1", "m2")
        )
        api.handler = ApiHandler(with_oidc(api.deps, first))
        for each in (first, self.follower):
            nursery.start_soon(each.run)
            nursery.start_soon(owner_groups.follow_owner_groups, api.deps, each.logins, OWNER_RECORDS)
        return self

    async def _request(self, method, url, _authority):
        status, body = self.issuer.answer(method, url.removeprefix(self.issuer.url))
        return status, json.dumps(body).encode()

    async def configure(self, *entries):
        patch = {"spec": {"authentication": {"jwt": entries}}}
        await self.leader.api.request("PATCH", SETTINGS, patch, content_type="application/merge-patch+json")

    async def add_source(self):
        status = await self.leader.add(who=None, authorization=f"Bearer {self.issuer.token(iat=100)}")
        assert not status.error

    async def log_in(self, issued_at, *groups, provider=""):
        """Present a token to the master that is not the leader, and return the groups that the source then has."""
        expiry = int(self.leader.api.deps.clock.now().timestamp()) + 3_600
        await self.follower.authenticate(self.issuer.token(provider, iat=issued_at, exp=expiry, groups=groups))
        await trio.testing.wait_all_tasks_blocked()
        return self.groups()

    def groups(self):
        return set(record.read(self.leader.api.store.view(), KEY).owner.groups) - {"system:authenticated"}


@pytest.fixture
async def masters(leader, nursery, tmp_path):
    return await Masters(leader).start(nursery, tmp_path)


async def test_source_follows_the_newest_groups_that_any_master_has_seen(leader, masters):
    await masters.add_source()
    assert await masters.log_in(300, "guests") == {"guests"}
    assert await masters.log_in(200, "ops") == await masters.log_in(300, "ops", "guests") == {"guests"}
    assert await masters.log_in(400, "ops", provider="/other") == {"guests"}
    assert "may no longer sync it" in (await leader.sync({"c.yaml": config_map("c")})).error
    assert "c" not in leader.maps()
    assert await masters.log_in(500, "ops") == {"ops"}
    assert not (await leader.sync()).error and "c" in leader.maps()
    revision = leader.api.store.revision
    assert await masters.log_in(600, "ops") == {"ops"} and leader.api.store.revision == revision
    assert await masters.log_in(600) == set()


async def test_source_added_with_an_outdated_token_loses_its_groups(leader, masters):
    await masters.follower.authenticate(masters.issuer.token(iat=200, groups=[]))
    await leader.add(who=None, authorization=f"Bearer {masters.issuer.token(iat=100)}")
    assert masters.groups() == set() and not leader.maps()


@pytest.mark.parametrize("error", [Unavailable("no quorum"), RuntimeError("a bug")])
async def test_lost_groups_are_stored_after_a_failed_write(leader, masters, monkeypatch, unexpected_errors, error):
    monkeypatch.setattr(owner_groups, "_RETRY_SECONDS", 0.01)
    await masters.add_source()
    errors = [error]
    leader.api.store.refuse = lambda _: errors.pop() if errors else None
    await masters.log_in(200)
    await leader.until(lambda: not masters.groups())
    assert not errors
    assert unexpected_errors.take() == ([] if isinstance(error, Unavailable) else ["updating an owner's groups"])


async def test_source_stops_while_its_provider_is_removed(leader, masters):
    await masters.add_source()
    await masters.configure(masters.issuer.entry("/other"))
    leader.repository.requests.clear()
    status = await leader.sync({"c.yaml": config_map("c")})
    assert "no longer a single sign-on provider" in status.error and "--replace" in status.remedy
    assert not leader.repository.requests and "c" not in leader.maps()
    await masters.configure(masters.issuer.entry())
    assert not (await leader.sync()).error


async def test_source_of_a_certificate_with_the_same_name_is_independent(leader, masters):
    await leader.add(who=ClientCertificate(JO, ("ops",)))
    assert await masters.log_in(200, "guests") == {"ops"}
    await masters.configure()
    assert not (await leader.sync()).error


@pytest.mark.parametrize(("groups", "kept"), [(("ops", "dev"), {"dev"}), (("system:masters",), {"system:masters"})])
async def test_source_of_an_older_master_can_only_lose_groups(leader, masters, groups, kept):
    await leader.add(who=ClientCertificate(JO, groups))
    stored = leader.api.store.view().get(ConfigMap, *KEY[1:])
    source = json.loads(stored.data["source.v3.json"])
    source["owner"] = {name: source["owner"][name] for name in ("user", "groups", "uid", "since")}
    leader.api.store.put(msgspec.structs.replace(stored, data={"source.json": json.dumps(source)}))
    assert await masters.log_in(200, "dev", "admins") == await masters.log_in(300, "dev", "admins") == kept


DAY = 86_400


@pytest.fixture
def wait_days(leader, monkeypatch):
    """Return a function that moves the masters' wall clock, and returns the new Unix time."""

    def wait(days):
        clock = leader.api.deps.clock
        monkeypatch.setattr(clock, "_epoch_seconds", clock._epoch_seconds + days * DAY)
        return int(clock.now().timestamp())

    return wait


def notices(leader):
    return list(expiring_logins(leader.api.store.view(), leader.api.deps.clock.now()))


async def test_source_pauses_30_days_after_the_last_login_and_says_so_14_days_before(leader, masters, wait_days):
    await masters.add_source()
    await masters.log_in(wait_days(10), "ops")
    revision = leader.api.store.revision
    await masters.log_in(wait_days(0.5), "ops")
    assert leader.api.store.revision == revision
    await masters.log_in(wait_days(15), "ops", provider="/other")
    assert not notices(leader)
    wait_days(1)
    (notice,) = notices(leader)
    assert (notice.reason, notice.hurts) == ("LoginExpiring", "source default/shop") and JO in notice.cause
    wait_days(13)
    assert not (await leader.sync()).error
    now = wait_days(1)
    leader.repository.requests.clear()
    status = await leader.sync({"c.yaml": config_map("c")})
    assert "has not used single sign-on for 30 days" in status.error and "orchestr8 login" in status.remedy
    assert not leader.repository.requests and "c" not in leader.maps()
    await masters.log_in(now, "ops")
    await leader.until(lambda: "c" in leader.maps())
    assert not notices(leader)


async def test_source_of_version_0_3_gets_30_days_from_the_upgrade(leader, masters, wait_days):
    await masters.add_source()
    wait_days(100)
    stored = leader.api.store.view().get(ConfigMap, *KEY[1:])
    source = json.loads(stored.data["source.v3.json"])
    del source["owner"]["renewedAt"]
    leader.api.store.put(msgspec.structs.replace(stored, data={"source.v3.json": json.dumps(source)}))
    await leader.until(lambda: record.read(leader.api.store.view(), KEY).owner.renewed_at)
    wait_days(29)
    assert not (await leader.sync()).error
    wait_days(2)
    assert "30 days" in (await leader.sync()).error
