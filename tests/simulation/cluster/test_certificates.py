"""Tests of CA rotation and certificate revocation with crashes, offline hosts and restored backups."""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator, Callable
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.pods.pod import Pod
from orchestr8.backup.directory import BackupEntry
from orchestr8.backup.restore import RestoreStep, VerifiedDump, put_in_place
from orchestr8.errors import Unauthenticated
from orchestr8.master.access import trust_record
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientCertificate, Query, Request, Response, StreamResponse
from orchestr8.master.trust.keeper import TrustKeeper
from orchestr8.pki import ca, certificates
from orchestr8.pki.authorities import Authorities, Step
from orchestr8.store.state import State
from orchestr8.util.names import NameGenerator
from tests.simulation.cluster import checks
from tests.simulation.cluster.client import Client, deployment
from tests.simulation.cluster.world import World, authority, world_of

CERTIFICATES = "/orchestr8/v1/certificates"
ROOT = ClientCertificate("kubernetes-admin", ("system:masters",))
RBAC = "/apis/rbac.authorization.k8s.io/v1"


async def call(
    world: World, method: str, path: str, body: Any = None, *, who: ClientCertificate | str = ROOT, at: str = ""
) -> tuple[int, Any]:
    """Send a request to the master ``at`` (default: any running master) with a certificate or a token."""
    deps = world.masters[at].deps if at else world.api()[0]
    assert deps is not None
    headers = {
        "content-type": "application/json",
        **({"authorization": f"Bearer {who}"} if isinstance(who, str) else {}),
    }
    certificate = None if isinstance(who, str) else who
    data = json.dumps(body).encode() if body is not None else b""
    response = await ApiHandler(deps).handle(Request(method, path, headers=headers, body=data, certificate=certificate))
    assert isinstance(response, Response)
    return response.status, json.loads(response.body)


async def done(world: World, method: str, path: str, body: Any = None) -> Any:
    status, answer = await call(world, method, path, body)
    assert status < 300, answer
    return answer


async def until(holds: Callable[[], object], step_seconds: float = 0.2) -> None:
    with trio.fail_after(90):
        while True:
            if holds():
                return
            await trio.sleep(step_seconds)


async def rotation_when(world: World, holds: Callable[[dict[str, Any]], object]) -> dict[str, Any]:
    with trio.fail_after(90):
        while True:
            rotation = (await done(world, "GET", CERTIFICATES))["rotation"]
            if rotation is not None and holds(rotation):
                return dict(rotation)
            await trio.sleep(0.5)


async def with_pods(world: World) -> None:
    await Client(world).create(deployment("web", 2))
    await until(lambda: sum(pod.is_ready for pod in world.stores()[0].view().list(Pod)) == 2)
    await until(lambda: all(len(each.sessions._links) == len(world.masters) - 1 for each in world.api()))


def own(world: World) -> list[Authorities]:
    return [master.keys.authorities for master in world.masters.values()]


def pod_files(world: World, name: str) -> list[bytes]:
    volumes = (files for worker in world.workers.values() for files in worker.host.files.values())
    return [files[name].data for files in volumes if name in files]


def issued(world: World, name: str, *groups: str, at: str = "m1") -> bytes:
    """Issue a certificate as `orchestr8 kubeconfig` would on the master ``at``."""
    master = world.masters[at]
    assert master.deps is not None
    trust = master.deps.trust
    now = trust.issue_time(name, master.clock.now())
    return certificates.issue(
        trust.authorities.signer, ca.new_key().public_key(), certificates.person(name, groups), now
    )


def admin(world: World, name: str, at: str = "m1") -> ClientCertificate:
    return certificates.as_peer(issued(world, name, "system:masters", at=at))


async def statuses(world: World, who: ClientCertificate | str) -> set[int]:
    return {(await call(world, "GET", "/api", who=who, at=name))[0] for name in world.masters}


def binding(name: str, *users: str) -> dict[str, Any]:
    role = {"kind": "ClusterRole", "apiGroup": "rbac.authorization.k8s.io", "name": "view"}
    return {"metadata": {"name": name}, "roleRef": role, "subjects": [{"kind": "User", "name": each} for each in users]}


async def restore(world: World, kept: State) -> None:
    chunks = list(kept.dump_for_backup())

    async def read() -> AsyncGenerator[bytes, None]:
        for chunk in chunks:
            yield chunk

    async def saved() -> BackupEntry:
        return BackupEntry(name="before", bytes=0)

    async def tell(step: RestoreStep) -> None:
        pass

    dump = VerifiedDump(len(chunks), kept.digest(), read)
    await put_in_place(world.stores()[0], dump, saved, NameGenerator(world.random), tell)


async def test_both_cas_are_trusted_until_the_old_one_is_dropped(autojump_clock: MockClock) -> None:
    async with world_of(1) as world:
        await with_pods(world)
        lasting = {"name": "robot", "annotations": {"kubernetes.io/service-account.name": "default"}}
        secrets = "/api/v1/namespaces/default/secrets"
        await done(world, "POST", secrets, {"metadata": lasting, "type": "kubernetes.io/service-account-token"})
        await done(world, "POST", f"{RBAC}/clusterrolebindings", binding("b", "bound"))
        await done(world, "POST", f"{CERTIFICATES}/issued", {"certificate": issued(world, "recorded").decode()})
        old_person, old_token = admin(world, "seen"), pod_files(world, "token")[0].decode()
        assert await statuses(world, old_person) == await statuses(world, old_token) == {200}
        boxes = [await checks.live_sandboxes(each) for each in world.workers.values()]

        await done(world, "POST", f"{CERTIFICATES}/rotate")
        rotation = await rotation_when(world, lambda each: each["rests"])
        assert rotation["step"] == "sign" and rotation["dropAt"] - rotation["startedAt"] == 86_400
        assert len(rotation["pods"]) == 1 and rotation["tokenSecrets"] == ["default/robot"]
        new = own(world)[0].newest
        assert set(pod_files(world, "ca.crt")) == {authority().certificate_pem + new.certificate_pem}
        new_person = admin(world, "moved")
        assert new_person.issuer == new.name and old_token.encode() not in pod_files(world, "token")
        assert await statuses(world, old_person) == await statuses(world, old_token) == {200}
        assert await statuses(world, new_person) == {200}
        assert len((await done(world, "GET", "/openid/v1/jwks"))["keys"]) == 2
        view = world.stores()[0].view()
        proxies = view.get(ConfigMap, "kube-system", "extension-apiserver-authentication").data
        roots = ca.split_bundle(proxies["requestheader-client-ca-file"].encode())
        assert len({ca.certificate_from_pem(each).subject for each in roots}) == 2
        people = (await done(world, "GET", CERTIFICATES))["people"]
        assert [each["name"] for each in people if each["mustFetch"]] == ["bound", "recorded", "seen"]
        tokens = [*pod_files(world, "token"), view.get(Secret, "default", "robot").data["token"]]
        kept_data = b"".join(data for each in view.list(Secret) for data in each.data.values())
        assert b"PRIVATE KEY" not in kept_data

        await done(world, "POST", f"{CERTIFICATES}/rotate", {"overlapSeconds": 5})
        await rotation_when(world, lambda each: each["finished"])
        assert {each.bundle_pem for each in own(world)} == set(pod_files(world, "ca.crt")) == {new.certificate_pem}
        assert await statuses(world, old_person) == await statuses(world, old_token) == {401}
        assert [await statuses(world, who) for who in (new_person, *map(bytes.decode, tokens))] == [{200}] * 4
        assert [await checks.live_sandboxes(each) for each in world.workers.values()] == boxes
        assert (await done(world, "GET", CERTIFICATES))["people"] == people
        assert (await call(world, "POST", f"{CERTIFICATES}/rotate", {"finish": True}))[0] == 409


@pytest.mark.parametrize("step", [Step.TRUST, Step.SIGN, Step.SERVE])
async def test_rotation_survives_a_leader_crash_at_any_step(autojump_clock: MockClock, step: Step) -> None:
    """At the TRUST step, the leader crashes while it holds the only copy of the new key."""
    async with world_of(2, workers=1) as world:
        await until(lambda: any(each.is_ready for each in world.stores()[0].view().list(Node)))
        leader = world.masters[next(each.node_id for each in world.stores() if each.leads)]
        others = [each for each in world.masters.values() if each is not leader]
        for each in others:
            each.keys.is_full = step == Step.TRUST
        await done(world, "POST", f"{CERTIFICATES}/rotate", {"overlapSeconds": 0})
        await until(lambda: leader.keys.authorities.version == (1, step), 0.005)
        first = leader.keys.authorities.newest.fingerprint
        await leader.kill()
        for each in others:
            each.keys.is_full = False
        rotation = await rotation_when(world, lambda each: f"master {leader.name} (away)" in each["line"])
        assert rotation["step"] == ("drop" if step == Step.SERVE else "sign")
        await leader.start()
        await rotation_when(world, lambda each: each["finished"])
        (newest,) = {each.current.fingerprint for each in own(world)}
        assert newest != authority().fingerprint and (newest == first) == (step != Step.TRUST)


async def test_no_pod_is_reported_as_outdated_in_a_healthy_cluster(autojump_clock: MockClock, monkeypatch) -> None:
    adopt, problems = TrustKeeper.adopt, set()

    async def adopt_after_the_controllers(keeper: TrustKeeper, newer: Authorities) -> None:
        await trio.sleep(0.5)  # a real disk is slower than the controller that publishes ca.crt
        await adopt(keeper, newer)

    def has_finished() -> bool:
        rotation = trust_record.read(world.stores()[0].view()).rotation
        problems.update(rotation.problems.values() if rotation else ())
        return rotation is not None and rotation.finished_at is not None

    monkeypatch.setattr(TrustKeeper, "adopt", adopt_after_the_controllers)
    async with world_of(1) as world:
        await with_pods(world)
        await done(world, "POST", f"{CERTIFICATES}/rotate", {"overlapSeconds": 0})
        await until(has_finished, 0.01)
    assert not problems


async def test_rotation_waits_for_every_host_that_is_not_excluded(autojump_clock: MockClock) -> None:
    async with world_of(3) as world:
        await with_pods(world)
        await world.workers["w1"].kill()
        await world.workers["w2"].kill()
        world.masters["m2"].keys.is_full = True
        await done(world, "POST", f"{CERTIFICATES}/rotate", {"overlapSeconds": 0})
        await rotation_when(world, lambda each: "m2 (its pki directory cannot be written: No space" in each["line"])
        world.masters["m2"].keys.is_full = False
        await rotation_when(world, lambda each: each["line"].endswith("waiting for node w1 (away), node w2 (away)"))
        await world.workers["w1"].start()
        rotation = await rotation_when(world, lambda each: each["line"].endswith("waiting for node w2 (away)"))
        assert not rotation["rests"] and {each.step for each in own(world)} == {Step.SIGN}
        for name, refusal in (("w1", 409), ("m1", 409), ("w9", 400)):
            assert (await call(world, "POST", f"{CERTIFICATES}/rotate", {"shutOut": [name]}))[0] == refusal
        await done(world, "POST", f"{CERTIFICATES}/rotate", {"shutOut": ["w2"]})
        assert (await rotation_when(world, lambda each: each["finished"]))["shutOut"] == ["w2"]


async def test_leader_with_a_full_disk_reports_it_and_retries_slowly(autojump_clock: MockClock) -> None:
    async with world_of(3, workers=0) as world:
        await until(lambda: any(each.leads for each in world.stores()))
        store = next(each for each in world.stores() if each.leads)
        keys = world.masters[store.node_id].keys
        keys.is_full = True
        await done(world, "POST", f"{CERTIFICATES}/rotate", {"overlapSeconds": 0})
        await trio.sleep(15)
        assert trust_record.read(store.view()).rotation.generation == 2
        line = (await done(world, "GET", CERTIFICATES))["rotation"]["line"]
        assert f"{store.node_id} (its pki directory cannot be written: No space" in line
        keys.is_full = False
        await rotation_when(world, lambda each: each["finished"])


async def test_master_fetches_a_missing_key_and_a_second_rotation_succeeds(autojump_clock: MockClock) -> None:
    async with world_of(4, workers=0) as world:
        await until(lambda: world.stores()[0].view().get(ConfigMap, "kube-system", "kube-root-ca.crt"))
        await done(world, "POST", f"{CERTIFICATES}/rotate")
        await rotation_when(world, lambda each: each["rests"])
        await world.masters["m3"].kill()
        world.masters["m3"].keys.authorities = Authorities(authority())  # the state after a join
        await world.masters["m3"].start()
        await until(lambda: own(world)[2].version == (1, Step.SIGN))
        for body in ({"finish": True}, {"overlapSeconds": 0}):
            await done(world, "POST", f"{CERTIFICATES}/rotate", body)
            await rotation_when(world, lambda each: each["finished"])
        assert len({each.lineage for each in own(world)}) == 1 and len(set(own(world)[0].lineage)) == 3


async def test_a_restored_backup_undoes_neither_a_rotation_nor_a_revocation(autojump_clock: MockClock) -> None:
    async with world_of(5, workers=1) as world:
        await with_pods(world)
        before, old = State.load(world.stores()[0].dump().chunks), admin(world, "ann")
        await done(world, "POST", f"{CERTIFICATES}/rotate")
        await rotation_when(world, lambda each: each["rests"])
        during, jo = State.load(world.stores()[0].dump().chunks), admin(world, "jo")
        await done(world, "POST", f"{CERTIFICATES}/revoke", {"name": "jo"})
        await restore(world, before)
        assert await statuses(world, jo) == {401}
        await rotation_when(world, lambda each: each["rests"])
        await done(world, "POST", f"{CERTIFICATES}/rotate", {"finish": True})
        await rotation_when(world, lambda each: each["finished"])
        await restore(world, during)
        assert await statuses(world, old) == {401}
        await rotation_when(world, lambda each: each["finished"])
        view = world.stores()[0].view()
        assert view.get(ConfigMap, "default", "kube-root-ca.crt").data["ca.crt"].encode() == own(world)[0].bundle_pem
        assert list(trust_record.read(view).revoked) == ["jo"] and {each.version for each in own(world)} == {
            (1, Step.DROP)
        }


async def test_revocation_is_immediate_and_a_new_certificate_works(autojump_clock: MockClock) -> None:
    async with world_of(7, workers=1) as world:
        await with_pods(world)
        await done(world, "POST", f"{RBAC}/clusterrolebindings", binding("shared", "jo", "ann"))
        await done(world, "POST", f"{RBAC}/clusterrolebindings", binding("orchestr8:admin:jo"))
        await done(world, "POST", f"{RBAC}/namespaces/default/rolebindings", binding("own", "jo"))
        world.masters["m2"].clock.step_seconds = 40  # so that its certificates are dated in the future
        jos, ann = [admin(world, "jo"), admin(world, "jo", at="m2")], admin(world, "ann")
        assert [await statuses(world, each) for each in jos] == [{200}, {200}]
        for body, who, refusal in (
            ({"name": "jo"}, jos[0], 409),
            ({"name": "jo"}, ClientCertificate("vera", ("orchestr8:viewers",)), 403),
            ({"name": "system:master:m2"}, ROOT, 400),
            ({"name": ""}, ROOT, 400),
        ):
            assert (await call(world, "POST", f"{CERTIFICATES}/revoke", body, who=who))[0] == refusal
        api = ApiHandler(world.api()[2])
        watch = await api.handle(Request("GET", "/api/v1/pods", Query.parse("watch=1"), certificate=jos[0]))
        assert isinstance(watch, StreamResponse)
        opened, ended = trio.Event(), trio.Event()

        async def read() -> None:
            async def send(data: bytes) -> None:
                opened.set()

            with pytest.raises(Unauthenticated, match="was revoked"):
                await watch.run(send)
            ended.set()

        world.nursery.start_soon(api.run)
        world.nursery.start_soon(read)
        await opened.wait()
        answer = await done(world, "POST", f"{CERTIFICATES}/revoke", {"name": "jo"})
        assert ended.is_set() and (answer["wasKnown"], answer["notReached"]) == (True, [])
        assert answer["bindings"] == [
            "clusterrolebinding/orchestr8:admin:jo",
            "clusterrolebinding/shared",
            "rolebinding/default/own",
        ]
        shared = await done(world, "GET", f"{RBAC}/clusterrolebindings/shared")
        assert [each["name"] for each in shared["subjects"]] == ["ann"]
        assert (await call(world, "GET", f"{RBAC}/namespaces/default/rolebindings/own"))[0] == 404
        again = admin(world, "jo")
        assert [await statuses(world, each) for each in (*jos, ann, again)] == [{401}, {401}, {200}, {200}]
        await done(world, "POST", f"{CERTIFICATES}/revoke", {"name": "jo"})
        await done(world, "DELETE", f"/api/v1/namespaces/kube-system/secrets/{trust_record.KEY.name}")
        await until(lambda: trust_record.read(world.stores()[0].view()).revoked)
        await world.masters["m1"].kill()
        await world.masters["m1"].start()
        assert await statuses(world, again) == {401}
        assert not (await done(world, "POST", f"{CERTIFICATES}/revoke", {"name": "Jo"}))["wasKnown"]
