"""Tests of what a source reveals and costs, and of its lifetime."""

import msgspec
import pytest

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.manifests import manifest_text
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.cleanup import garbage_collector
from orchestr8.master.migrations.runner import migrate
from orchestr8.master.sources import record
from orchestr8.master.status.problems.sources import failing_sources
from orchestr8.store.command import Delete, Key, Txn
from orchestr8.store.plan import Remove
from tests.support.apiserver.object_paths import collection_of, role_binding
from tests.support.apiserver.samples import config_map
from tests.support.sources import SOURCES

ANN = ClientCertificate("ann", ())
KEY = record.key_of("other", "theirs")


def elsewhere(name):
    return config_map(name) | {"metadata": {"name": name, "namespace": "other"}}


async def make_ann_an_editor(api):
    await api.request("POST", collection_of(binding := role_binding("ann", "edit")), binding)
    return f"{collection_of(binding)}/{binding['metadata']['name']}"


async def recreate_namespace(api):
    api.store.commit(Txn("", (), (Delete(Key("Namespace", "", "other")),)))
    await api.request("POST", "/api/v1/namespaces", {"metadata": {"name": "other"}})


def remove_owner(api):
    """Make the record look like one of 175e209e."""
    stored = api.store.view().get(ConfigMap, *KEY[1:])
    api.store.put(
        msgspec.structs.replace(stored, metadata=msgspec.structs.replace(stored.metadata, owner_references=()))
    )


@pytest.mark.parametrize("how", ["terminating", "recreated"])
async def test_source_does_not_outlive_its_namespace(leader, how):
    api, spec = leader.api, {"url": leader.repository.url}
    added = await api.request("PUT", f"{SOURCES}/other/theirs", spec)
    if how == "terminating":
        await api.request("DELETE", "/api/v1/namespaces/other")
        assert (await api.call("PUT", f"{SOURCES}/other/new", spec)).status == 403
    else:
        await recreate_namespace(api)
    assert await api.request("GET", SOURCES) == {"items": []}
    assert (await api.call("POST", added["webhook"], who=None)).status == 403
    if how == "terminating":
        api.store.commit(Txn("", (), (Delete(Key("Namespace", "", "other")),)))
    (write,) = garbage_collector.decide(api.store.view(), KEY, Moment(api.deps.clock.now(), 0)).writes
    assert isinstance(write, Remove) and write.obj.metadata.name == KEY.name


async def test_older_record_is_adopted_by_its_own_namespace_only(leader):
    api = leader.api
    await recreate_namespace(api)  # the API gives it a creation time
    await api.request("PUT", f"{SOURCES}/other/theirs", {"url": leader.repository.url})
    await leader.until(lambda: record.read(api.store.view(), KEY).status.commit)
    remove_owner(api)
    assert await migrate(api.store, api.store.propose, api.deps.names)
    source = record.read(api.store.view(), KEY)
    since = source.owner.since.replace(year=2020)
    older = msgspec.structs.replace(source, owner=msgspec.structs.replace(source.owner, since=since))
    api.store.commit(record.write(api.store.view(), older, "uid"))
    remove_owner(api)
    assert await migrate(api.store, api.store.propose, api.deps.names)
    assert api.store.view().stored(*KEY) is None


async def test_status_is_the_same_whether_or_not_a_forbidden_object_exists(leader):
    await make_ann_an_editor(leader.api)
    await leader.api.request("POST", "/api/v1/namespaces/other/configmaps", elsewhere("exists"))
    await leader.add(who=ANN)
    seen = []
    for name in ("exists", "absent"):
        probing = await leader.sync({"probe.yaml": elsewhere(name)})
        after = await leader.sync({"probe.yaml": elsewhere("third")})
        seen.append((probing.error.partition(": ")[2].replace(name, ""), probing.objects, after.objects, after.drift))
    assert seen[0] == seen[1] and [each.name for each in after.objects] == ["a", "b"]


async def test_readers_see_only_the_objects_of_other_namespaces_that_they_may_list(leader):
    await make_ann_an_editor(leader.api)
    leader.repository.commit({"c.yaml": elsewhere("c")})
    await leader.add()
    await leader.api.request("DELETE", "/api/v1/namespaces/other/configmaps/c")
    assert [each.name for each in (await leader.sync()).drift] == ["c"]
    (shown,) = (await leader.api.request("GET", SOURCES, who=ANN))["items"]
    assert [each["name"] for each in shown["status"]["objects"]] == ["a", "b"] and not shown["status"]["drift"]
    assert len((await leader.api.request("GET", SOURCES))["items"][0]["status"]["objects"]) == 3


async def test_errors_about_other_namespaces_are_hidden_from_readers_who_may_not_list_there(leader):
    await make_ann_an_editor(leader.api)
    await leader.add()
    invalid = {"data": {"hidden key": ""}}
    for document, is_shown in ((config_map("c") | invalid, True), (elsewhere("c") | invalid, False)):
        await leader.sync({"c.yaml": document})
        (for_ann,) = (await leader.api.request("GET", SOURCES, who=ANN))["items"]
        (for_admin,) = (await leader.api.request("GET", SOURCES))["items"]
        (problem,) = failing_sources(leader.api.store.view(), leader.api.deps.clock.now())
        assert for_ann["status"]["error"] and "hidden key" in for_admin["status"]["error"]
        assert ("hidden key" in str(for_ann), "hidden key" in problem.cause) == (is_shown, is_shown)


async def test_nothing_is_fetched_for_an_owner_without_permissions(leader):
    binding = await make_ann_an_editor(leader.api)
    await leader.add(who=ANN)
    await leader.api.request("DELETE", binding)
    leader.repository.requests.clear()
    assert "may no longer sync it" in (await leader.sync({"b.yaml": None})).error and not leader.repository.requests
    await make_ann_an_editor(leader.api)
    assert not (await leader.sync()).error


async def test_master_never_parses_a_repository(leader, monkeypatch):
    monkeypatch.setattr(manifest_text, "parse", None)
    assert not (await leader.add()).error


async def test_source_without_permission_cannot_keep_another_from_pruning(leader):
    await make_ann_an_editor(leader.api)
    leader.repository.commit(
        {"admin/c.yaml": elsewhere("c"), "admin/d.yaml": elsewhere("d"), "ann/a.yaml": elsewhere("c")}
    )
    await leader.add(path="admin")
    await leader.add("anns", "ann", who=ANN)
    assert not (await leader.sync({"admin/c.yaml": None})).error
    assert [each.metadata.name for each in leader.api.store.view().list(ConfigMap, "other")] == ["d"]
