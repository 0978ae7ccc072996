import datetime as dt
from contextlib import asynccontextmanager
from urllib.parse import urlencode

import msgspec
import pytest

from orchestr8.api.meta import with_metadata
from orchestr8.errors import Unavailable
from orchestr8.master.apiserver.audit import AuditEntry
from orchestr8.master.audit.log import RotatingFile
from orchestr8.master.audit.search import AuditFilter, AuditSearch, search
from orchestr8.master.state.protocols import MasterStreams
from tests.support.history.cluster import ANN, BOB, VIEWER, HistoryApi
from tests.support.rpc.memory import MASTER, pair

START = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)


def entry(number):
    return AuditEntry(
        time=START + dt.timedelta(seconds=number),
        id=str(number),
        user='jo "ö"' if number % 1_000 == 7 else "ann",
        address="10.0.0.9",
        verb="patch",
        resource="deployments.apps/scale" if number % 2 else "secrets",
        namespace="other" if number % 3 else "default",
        name="web",
        code=403 if number % 5 == 0 else 200,
    )


def write(directory, numbers):
    file, lines = (
        RotatingFile(directory, max_bytes=400_000),
        [msgspec.json.encode(entry(each)) + b"\n" for each in numbers],
    )
    for start in range(0, len(lines), 100):
        file.write(b"".join(lines[start : start + 100]))
    return file


def test_bounded_search_resumes_and_finds_each_entry_once(tmp_path):
    write(tmp_path, range(6_000)).write(b'{"lost":3}\n{"time":"2026-01-01T0\xff\x00\x00')
    assert len(list(tmp_path.iterdir())) == 3
    found, searches, before = [], 0, None
    while not searches or before is not None:
        part = search(tmp_path, AuditFilter(user='jo "ö"', before=before), at_most_bytes=200_000)
        found, searches, before = [*found, *part.entries], searches + 1, part.reached
    assert [each.id for each in found] == ["5007", "4007", "3007", "2007", "1007", "7"] and searches == 3
    recent = search(tmp_path, AuditFilter(since=entry(5_998).time))
    assert ([each.id for each in recent.entries], recent.reached, recent.lost) == (["5999", "5998"], None, 3)


@pytest.fixture
async def ask(tmp_path):
    write(tmp_path / "m1", range(0, 60, 4))
    write(tmp_path / "m2", [each for each in range(60) if each % 4])

    @asynccontextmanager
    async def open_stream(master, method, params):
        if master == "down":
            raise Unavailable("no link")
        other = AuditSearch(master, "journal" if master == "quiet" else "file", tmp_path / master, None)
        async with pair(other.service(), asker=MASTER) as (connection, _), connection.stream(method, params) as stream:
            yield stream

    api, others = HistoryApi(), MasterStreams(lambda: ("down", "m2", "quiet"), open_stream)
    api.serve(audit=AuditSearch("m1", "file", tmp_path / "m1", others).answer)

    async def ask(who=ANN, **query):
        return await api.call("GET", f"/orchestr8/v1/audit?{urlencode(query)}", who=who)

    ask.api = api
    return ask


async def test_search_merges_all_masters_and_reports_unavailable_ones(ask):
    found, before = [], ""
    while before is not None:
        page = (await ask(limit=7, before=before)).value
        found, before = found + page["entries"], page["next"]
    assert [(each["id"], each["master"]) for each in found] == [
        (str(each), "m2" if each % 4 else "m1") for each in reversed(range(60))
    ]
    problems = {each["name"]: each["problem"] for each in page["masters"] if each["problem"]}
    assert list(problems) == ["down", "quiet"]
    chosen = (await ask(resource="deployments", namespace="default", failed="true", verb="patch", name="web")).value
    assert [each["id"] for each in chosen["entries"]] == ["45", "15"]


@pytest.mark.parametrize(
    ("query", "count"),
    [
        *(({"resource": each}, 30) for each in ("deployment", "Deployment", "deploy", "deploy/scale", "Secret")),
        *(({"resource": each, "name": "web"}, 30) for each in ("app", "Application", "database")),
        ({"resource": "database"}, 0),
        ({"resource": "configmap"}, 0),
        ({"name": "default/web"}, 20),
    ],
)
async def test_search_accepts_the_names_of_the_other_pages(ask, query, count):
    assert len((await ask(**query)).value["entries"]) == count


def test_token_user_is_found_without_its_prefix():
    def is_found(user):
        return AuditFilter(user="ed").accepts(msgspec.structs.replace(entry(1), user=user))

    assert is_found("system:serviceaccount:orchestr8-users:ed") and not is_found("system:serviceaccount:shop:ed")


async def test_search_requires_permission_and_rejects_invalid_filters(ask):
    role = {"rules": [{"apiGroups": ["orchestr8.io"], "resources": ["auditentries"], "verbs": ["list"]}]}
    await ask.api.request(
        "POST", "/apis/rbac.authorization.k8s.io/v1/clusterroles", {"metadata": {"name": "a"}, **role}
    )
    await ask.api.grant("bob", "a", "other")
    for who, query in (
        (VIEWER, {}),
        (BOB, {}),
        (BOB, {"namespace": "default"}),
        (BOB, {"namespace": "other", "name": "default/web"}),
    ):
        assert (await ask(who, **query)).status == 403
    assert {each["namespace"] for each in (await ask(BOB, namespace="other")).value["entries"]} == {"other"}
    for name, text in (("limit", "1001"), ("limit", "0"), ("before", "yesterday"), ("since", "2026-01-01T00:00:00")):
        answer = await ask(**{name: text})
        assert (answer.status, name in answer.value["message"]) == (400, True)


async def test_role_does_not_cover_an_earlier_namespace_of_the_same_name(ask):
    async def times(who):
        return [each["time"] for each in (await ask(who, namespace="default")).value["entries"]]

    rules = [{"apiGroups": ["orchestr8.io"], "resources": ["auditentries"], "verbs": ["list"]}]
    role = {"metadata": {"name": "a"}, "rules": rules}
    await ask.api.request("POST", "/apis/rbac.authorization.k8s.io/v1/clusterroles", role)
    await ask.api.grant("bob", "a", "default")
    every = await times(ANN)
    namespace = ask.api.store.view().stored("Namespace", "", "default").obj
    ask.api.store.put(with_metadata(namespace, creation_timestamp=dt.datetime.fromisoformat(every[4])))
    assert len(every) > 5 and (await times(BOB), await times(ANN)) == (every[:5], every)
