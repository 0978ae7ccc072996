"""Tests of the merged logs route with real master code, RPC and agents, on a virtual clock."""

from __future__ import annotations

import pytest
import trio
from msgspec.structs import replace

from orchestr8 import limits
from orchestr8.api.access.rbac import PolicyRule
from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.cluster.settings import DEFAULTS
from orchestr8.api.meta import LabelSelector, ObjectMeta
from orchestr8.api.pods.log_lines import LogSearch
from orchestr8.api.pods.pod import Pod, PodTemplateSpec
from orchestr8.api.workloads.replicas import Deployment, DeploymentSpec
from orchestr8.store.command import Delete, Key, Txn
from orchestr8.worker.agent.assignments import ASSIGNMENTS_FILE
from tests.fakes.host import GIB
from tests.support.agent.world import container, pod
from tests.support.logs.two_nodes import LOGS, site, until

WEB = "selector=app%3Dweb"


def rule(resource, *verbs, group="", names=()):
    return PolicyRule(api_groups=(group,), resources=(resource,), verbs=verbs, resource_names=names)


async def test_lines_from_all_nodes_are_merged_by_timestamp(autojump_clock):
    async with site() as s:
        for name, node in (("a", "w1"), ("b", "w2"), ("c", "w1")):
            await s.start(name, node, f"echo {name}1; sleep 6; echo {name}2; serve")
        await s.start("other", "w2", "echo not of web; serve", app="db")
        await trio.sleep(8)
        read = await s.read(WEB)
        assert read.texts == ["a1", "b1", "c1", "a2", "b2", "c2"]
        assert sorted(read.of("source", "pod")) == ["a", "b", "c"]
        assert (await s.read(f"{WEB}&tailLines=1")).texts == ["a2", "b2", "c2"]
        assert (await s.read(f"{WEB}&tailShared=3")).texts == ["a2", "b2", "c2"]
        assert (await s.read(f"{WEB}&tailLines=0")).texts == []
        assert (await s.read(f"{WEB}&sinceTime={read.of('line', 'time')[4].replace('+', '%2B')}")).texts == ["b2", "c2"]
        assert (await s.read(f"{WEB}&sinceSeconds=1")).texts == []
        assert (await s.read("pod=b")).texts == ["b1", "b2"]


async def test_worker_filters_lines_and_tail_counts_only_matches(autojump_clock):
    script = "echo ERROR Disk one; echo INFO disk two; echo WARN disk three; echo quiet; echo quiet; serve"
    async with site("w1") as s:
        await s.start("a", "w1", script)
        assert (await s.read(f"{WEB}&match=DISK&tailLines=2")).texts == ["INFO disk two", "WARN disk three"]
        assert (await s.read(f"{WEB}&level=warn")).of("line", "level") == ["error", "warn"]
        params = {"namespace": "default", "namespace_uid": "uid-default", "match": "two"}
        async with s.open_stream("w1", "pod.log_lines", params) as stream:
            on_the_wire = [line[-1] async for message in stream for line in message.get("lines", ())]
        assert on_the_wire == [b"INFO disk two"]


async def test_containers_are_chosen_as_kubectl_chooses_them(autojump_clock):
    async with site("w1") as s:
        both = (container("first", "echo one; serve"), container("second", "echo two; serve"))
        await s.start("a", "w1", "", containers=both)
        assert (await s.read(WEB)).texts == ["one"]
        assert (await s.read(f"{WEB}&container=second")).texts == ["two"]
        assert sorted((await s.read(f"{WEB}&allContainers")).texts) == ["one", "two"]
        assert (await s.read(f"{WEB}&container=x")).of("note", "message") == ["container x is not valid for pod a"]


async def test_follow_picks_up_new_pods_and_restarts_until_the_workload_is_deleted(autojump_clock):
    async with site() as s:
        spec = DeploymentSpec(selector=LabelSelector(match_labels={"app": "web"}), template=PodTemplateSpec())
        s.api.store.put(Deployment(metadata=ObjectMeta(name="web", namespace="default"), spec=spec))
        old = await s.start("old", "w1", "echo earlier; serve")
        await trio.sleep(2)
        read = await s.follow("workload=deployment/web&tailLines=0")
        await s.delete(old)
        await until(lambda: not s.open_streams)
        far = await s.start("far", "w2", "echo first words; serve")
        near = await s.start("near", "w2", "echo crash; exit 1")
        await until(lambda: read.texts.count("crash") == 2)
        assert read.texts == ["first words", "crash", "crash"]
        assert (await s.read("pod=near&previous")).texts == ["crash"]
        assert "previous terminated container" in (await s.read("pod=far&previous")).of("note", "message")[0]
        for each in (far, near):
            await s.delete(each)
        await until(lambda: not s.open_streams)
        assert not read.has_ended
        s.api.store.commit(Txn("", (), (Delete(Key("Deployment", "default", "web")),)))
        await until(lambda: read.has_ended)


async def test_follow_stops_after_the_last_line_of_finished_pods(autojump_clock):
    async with site("w1") as s:
        await s.start("job", "w1", "sleep 3; echo done", restart_policy="Never")
        read, staying = await s.follow(WEB), await s.follow(f"{WEB}&stay")
        await until(lambda: s.worlds["w1"].cluster.phase("uid-job") == "Succeeded")
        s.copy_status("job")
        await until(lambda: read.has_ended and staying.texts)
        assert (read.texts, staying.has_ended) == (["done"], False)
        staying.scope.cancel()
        await until(lambda: not s.open_streams)


async def test_follow_resumes_without_gaps_after_a_node_reconnects(autojump_clock):
    async with site("w1") as s:
        await s.start("a", "w1", "echo 1; sleep 4; echo 2; sleep 1; echo 3; sleep 20; echo 4; serve")
        read = await s.follow(f"{WEB}&tailLines=1")
        await s.worlds["w1"].kill_agent()
        await trio.sleep(10)
        await s.worlds["w1"].start_agent()
        await until(lambda: "4" in read.texts)
        assert read.texts == ["1", "2", "3", "4"]
        missing, back = read.of("note", "message")
        assert missing.startswith("logs are missing") and back == "node w1 is responding again"


@pytest.mark.parametrize(("trouble", "words"), [("away", "not connected"), ("silent", "did not respond")])
async def test_unavailable_node_is_reported_and_blocks_no_other(trouble, words, autojump_clock):
    async with site() as s:
        await s.start("a", "w1", "echo a; serve")
        await s.start("b", "w2", "echo b; serve")
        getattr(s, trouble).add("w1")
        read = await s.read(WEB)
        assert (read.texts, read.of("note", "node")) == (["b"], ["w1"])
        assert words in read.of("note", "message")[0]


@pytest.mark.parametrize("by_force", [False, True])
async def test_deleted_pod_logs_survive_a_restart_but_not_namespace_recreation(by_force, autojump_clock):
    async with site() as s:
        node = s.worlds["w2"]
        gone = await s.start("gone", "w2", "echo hello; echo last words; exit 1")
        await node.cluster.until(lambda: node.cluster.restarts("uid-gone") == 1)
        await s.delete(gone, by_force=by_force)
        if by_force:  # the pod's containers still exist when the namespace is re-created
            s.make_namespace("uid-anew")
        await until(lambda: node.host.deleted_logs.files)
        # An agent that restarts with older assignments runs the pod again until it reaches a master.
        await until(lambda: b"uid-gone" not in node.host.saved[ASSIGNMENTS_FILE])
        await node.kill_agent()
        await node.start_agent()
        await until(lambda: node.masters["m1"].connections)
        s.make_namespace("uid-anew")
        assert (await s.read("deleted")).events == [{"type": "live"}]
        s.make_namespace("uid-default")
        assert (await s.read(WEB)).texts == []
        assert (await s.api.call("GET", f"{LOGS}?pod=gone")).status == 404
        read = await s.read(f"{WEB}&deleted")
        assert (read.texts, read.of("source", "deleted")) == (["hello", "last words"], [True])
        assert (await s.read("pod=gone&deleted&previous&tailLines=1")).texts == ["last words"]
        assert (await s.read("selector=app%3Ddb&deleted")).texts == []


async def test_deleted_pod_logs_are_dropped_when_the_disk_is_low(autojump_clock):
    async with site("w1") as s:
        node = s.worlds["w1"]
        first, second, third = [await s.start(name, "w1", "echo words; serve") for name in "abc"]
        await s.delete(first)
        node.host.deleted_logs.is_full = True
        await s.delete(second)
        node.host.deleted_logs.is_full = False
        assert [file.partition(".")[0] for file in node.host.deleted_logs.files] == ["uid-a"]
        node.host.storage_available_bytes = GIB // 2
        await until(lambda: not node.host.deleted_logs.files)
        assert node.cluster.phase("uid-c") == "Running"
        await s.delete(third)
        assert not node.host.deleted_logs.files


async def test_every_run_of_a_deleted_pod_is_kept(autojump_clock):
    async with site("w1") as s:
        node = s.worlds["w1"]
        gone = await s.start("gone", "w1", "echo crash; exit 1")
        for restarts in range(1, 5):
            await node.cluster.until(lambda restarts=restarts: node.cluster.restarts("uid-gone") == restarts)
        await s.delete(gone)
        assert (await s.read("pod=gone&deleted&previous")).texts == ["crash"] * 4
        read = await s.read("pod=gone&deleted&match=crash")
        assert read.texts == ["crash"]
        assert "search them with --previous" in read.of("note", "message")[0]


async def test_search_covers_more_deleted_pods_than_can_be_shown(autojump_clock, monkeypatch):
    monkeypatch.setattr(limits, "DELETED_LOGS_READ", 2)
    async with site("w1") as s:
        for name in "abcd":
            await s.delete(await s.start(name, "w1", f"echo from-{name}; serve"))
        read = await s.read("deleted&match=from-a")
        assert (read.texts, read.of("note", "message")) == (["from-a"], [])
        read = await s.read("deleted&match=from")
        assert read.texts == ["from-c", "from-d"]
        assert "only the last 2 of 4" in read.of("note", "message")[0]


async def test_search_says_when_the_budget_dropped_the_start_of_a_log(autojump_clock, monkeypatch):
    monkeypatch.setattr(limits, "DELETED_LOG_PART_BYTES", 1)

    async def lines(*texts):
        for text in texts:
            yield f"2026-01-01T00:00:00Z {text}\n".encode()

    async with site("w1") as s:
        nodes = NodeSettings(deleted_pod_log_budget="12Ki")  # two parts, and the tail until the copy is complete
        s.worlds["w1"].cluster.put(replace(DEFAULTS, spec=replace(DEFAULTS.spec, nodes=nodes)))
        monkeypatch.setattr("tests.fakes.runtime._read", lambda *_: lines(*"123456"))
        await s.delete(await s.start("a", "w1", "serve"))
        read = await s.read("pod=a&deleted")
        assert read.texts in (["5", "6"], ["4", "5", "6"])
        assert read.of("note", "message") == ["the oldest lines of a/main were not kept"]


async def test_route_requires_the_pods_log_permission(autojump_clock):
    async with site("w1") as s:
        await s.start("a", "w1", "echo a; serve")
        reader = s.user("reader", rule("pods/log", "get"), rule("pods", "list"))
        lister = s.user("lister", rule("pods", "get", "list"))
        narrow = s.user("narrow", rule("pods/log", "get", names=("a",)), rule("pods", "list"))
        for who, path, status in (
            (reader, f"{LOGS}?{WEB}&deleted", 200),
            (reader, f"{LOGS}?workload=Deployment/web", 403),
            (reader, "/orchestr8/v1/logs/namespaces/other", 403),
            (lister, f"{LOGS}?pod=a", 403),
            (lister, f"{LOGS}?deleted", 403),
            (narrow, f"{LOGS}?pod=a", 200),
            (narrow, f"{LOGS}?pod=b&deleted", 403),
            (narrow, f"{LOGS}?{WEB}", 403),
            (None, f"{LOGS}?pod=a", 401),
        ):
            assert (await s.api.call("GET", path, who=who)).status == status, (who, path)


async def test_out_of_range_timestamp_does_not_crash_the_worker(autojump_clock):
    async with site("w1") as s:
        await s.start("a", "w1", "echo a; serve")
        (made,) = s.api.store.view().list(Pod)
        after = {f"a/{made.spec.containers[0].name}": 3e11}
        search = {"namespace": "default", "namespace_uid": "uid-default", "after": after}
        async with s.open_stream("w1", "pod.log_lines", search) as stream:
            assert [each async for each in stream][-1] == {"live": True}


async def test_log_streams_are_limited_per_user(autojump_clock, monkeypatch):
    monkeypatch.setattr(limits, "LOG_WORKER_STREAMS", 4)
    async with site("w1") as s:
        await s.start("a", "w1", "echo a; serve")
        readers = [await s.follow("pod=a") for _ in range(4)]
        assert [each.texts for each in readers] == [["a"]] * 3 + [[]]
        assert "kubernetes-admin has too many log streams open" in str(readers[-1].events)
        assert (await s.read("pod=a", who=s.user("other", rule("pods/log", "get")))).texts == ["a"]
        readers[0].scope.cancel()
        await until(lambda: readers[-1].texts)


async def test_invalid_parameters_are_rejected_by_name(autojump_clock):
    async with site("w1") as s:
        for query, words in {
            "level=loud": "must be one of debug, info, warn, error",
            "pod=a&selector=b": "at most one of pod, workload and selector",
            "selector=a%3D%3D%3D": "selector",
            "tailLines=-1": "tailLines=-1",
            "sinceTime=yesterday": "sinceTime 'yesterday'",
            "sinceTime=2026-01-01T00:00:00": "is not a time such as",
            "sinceTime=2026-01-01T00:00:00Z&sinceSeconds=1": "at most one of sinceTime",
            "workload=Secret/a": "must be KIND/NAME",
            "match=" + "x" * 1001: "longer than 1000 characters",
        }.items():
            answer = await s.api.call("GET", f"{LOGS}?{query}")
            assert (answer.status, words in answer.value["message"]) == (400, True), answer.body
        await s.start("a", "w1", "echo a; serve")
        for extreme in ("sinceSeconds=" + "9" * 18, "sinceTime=0001-01-01T00:00:00Z", "tailLines=" + "9" * 18):
            assert (await s.read(extreme)).texts == ["a"]
        assert (await s.read("sinceTime=9999-12-31T23:59:59-23:00")).texts == []
        for number in range(limits.LOG_PODS):
            s.api.store.put(Pod(metadata=ObjectMeta(name=f"p{number}", namespace="default"), spec=pod().spec))
        assert "narrow the selector" in (await s.api.call("GET", LOGS)).value["message"]


def test_cron_job_filter_matches_only_pods_of_its_jobs():
    is_wanted = LogSearch(namespace="", namespace_uid="", cron_job="tidy", owned_jobs=("trial",)).pod_filter()
    jobs = ("tidy-29000000", "tidy-up-29000000", "tidy", "", "trial")
    assert [is_wanted("p", {"job-name": job}) for job in jobs] == [True, False, False, False, True]


async def test_search_for_deleted_pods_names_other_nodes_only_to_users_who_may_list_them(autojump_clock):
    async with site("w1", "w2", "w3", "w4") as s:
        await s.start("here", "w1", "echo alive; serve")
        await s.delete(await s.start("gone", "w2", "echo last words; serve"))
        await until(lambda: s.worlds["w2"].host.deleted_logs.files)
        s.away |= {"w3", "w4"}
        assert sorted((await s.read("deleted")).of("note", "node")) == ["w3", "w4"]
        read = await s.read("deleted", who=s.user("jo", rule("pods", "list"), rule("pods/log", "get")))
        assert sorted(read.texts) == ["alive", "last words"]
        assert read.of("note", "code") == ["Unavailable"]
        assert [name for name in s.worlds if name in str(read.events)] == ["w1"]
