"""Tests of joining and certificate renewal, with real RPC, the real service and an unreplicated state."""

import datetime as dt
import random

import pytest
import trio

from orchestr8.api.cluster.node import AWAITS_HOST, Node
from orchestr8.api.core.configuration import Secret
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.errors import (
    BadRequest,
    Conflict,
    OutcomeUnknown,
    TooManyRequests,
    Unauthenticated,
    Unavailable,
    from_code,
)
from orchestr8.pki import ca, certificates, join, join_tokens, signers, tls_contexts
from orchestr8.pki.authorities import Authorities, Step
from orchestr8.pki.certificate_service import CertificateService
from orchestr8.pki.files import TlsIdentity
from orchestr8.pki.join import renew_when_due
from orchestr8.pki.join_tokens import BootstrapTokens
from orchestr8.pki.trust import Trust
from orchestr8.rpc.connection import connect
from orchestr8.rpc.network import TlsNetwork
from orchestr8.rpc.server import serve
from orchestr8.rpc.service import MASTERS, NODES, RpcPeer
from orchestr8.store.command import Key, Put, Txn, encode_batch
from orchestr8.store.state import State
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from tests.support.pki.identities import identity, today
from tests.support.rpc.services import untyped_service

STRANGER = RpcPeer("", frozenset(), "10.0.0.66:4000")


class StateOfOne:
    """A fake replicated store with a single state.

    ``lose_answers`` is the number of upcoming proposals that are applied but whose response is lost.
    """

    def __init__(self) -> None:
        self.state = State()
        self.lose_answers = 0
        self.quorum = True

    def view(self):
        return self.state.view()

    async def read_barrier(self) -> int:
        await trio.lowlevel.checkpoint()
        if not self.quorum:
            raise Unavailable("no quorum")
        return self.state.revision

    async def propose(self, txn):
        await trio.lowlevel.checkpoint()
        (result,) = self.state.apply(encode_batch([txn]))
        if self.lose_answers:
            self.lose_answers -= 1
            raise OutcomeUnknown("connection lost")
        if result.error:
            raise from_code(result.error, result.message)
        return result

    def put(self, obj) -> None:
        key = Key(obj.kind, obj.metadata.namespace or "", obj.metadata.name)
        (result,) = self.state.apply(encode_batch([Txn("", (), (Put(key, codec.encode(obj)),))]))
        assert not result.error


class Roster(dict[str, str]):
    """Fake master addresses by name. If ``refusal`` is set, ``admit`` raises it."""

    refusal: Exception | None = None
    held: bool | None = None

    def addresses(self) -> dict[str, str]:
        return dict(self)

    joined_addresses = addresses

    async def admit(self, name, address, *, held):
        await trio.lowlevel.checkpoint()
        if self.refusal is not None:
            raise self.refusal
        self.held = held
        self.setdefault(name, address)
        return dict(self)


class Cluster:
    def __init__(self, tmp_path) -> None:
        self.random = random.Random(4)
        self.clock = Clock()
        self.authority = ca.create(today())
        self.sha256 = ca.spki_sha256(self.authority.certificate_pem)
        self.trust = Trust(Authorities(self.authority))
        self.store = StateOfOne()
        self.bootstrap = BootstrapTokens(tmp_path)
        self.members = Roster(m1="10.0.0.1:7443", m2="10.0.0.2:7443")
        self.address = ""
        self.desk = self.another_desk()

    def another_desk(self) -> CertificateService:
        names = NameGenerator(self.random)
        return CertificateService(self.trust, self.members, self.store, self.clock, names, self.bootstrap)

    def token(self, role="worker", uses=1, life=dt.timedelta(hours=1), name="") -> join_tokens.JoinToken:
        token = join_tokens.new(self.random, self.sha256)
        self.store.put(join_tokens.stored(token, role=role, uses=uses, expires=self.clock.now() + life, name=name))
        return token

    def tokens_left(self) -> list[Secret]:
        return self.store.view().list(Secret)


@pytest.fixture
async def cluster(nursery, tmp_path):
    made = Cluster(tmp_path)
    master = identity(made.authority, certificates.master("m1", []))
    network = TlsNetwork(client=tls_contexts.rpc_client(master.ca_pem, master), server=tls_contexts.rpc_server(master))
    made.address = await nursery.start(serve, network, "127.0.0.1:0", made.desk.service())
    return made


def request(token, name="w1", role="worker"):
    csr_pem = certificates.signing_request(ca.new_key(), certificates.node(name))
    return {"token_id": token.id, "secret": token.secret, "name": name, "role": role, "csr_pem": csr_pem}


async def test_worker_joins_with_a_token_and_can_then_authenticate(cluster):
    line = cluster.token().text()
    joined = await join.join_as_worker([cluster.address], join_tokens.parse(line), "w1")
    assert joined.masters == tuple(cluster.members.values())
    assert joined.authority is None
    network = TlsNetwork(client=tls_contexts.rpc_client(joined.identity.ca_pem, joined.identity))
    async with connect(network, cluster.address) as connection:
        assert connection.peer.roles == {MASTERS}
    known = certificates.read(joined.identity.certificate_pem)
    assert (known.name, known.organisation) == ("system:node:w1", NODES)


async def test_the_second_address_is_tried_when_the_first_is_dead(cluster):
    joined = await join.join_as_worker(["127.0.0.1:1", cluster.address], cluster.token(), "w1")
    assert certificates.read(joined.identity.certificate_pem).name == "system:node:w1"


async def test_token_of_another_cluster_is_never_sent(cluster):
    token = cluster.token()
    wrong = join_tokens.JoinToken(token.id, token.secret, "0" * 64)
    asked = []
    cluster.desk._validate_request = lambda wanted: asked.append(wanted)
    with pytest.raises(Unauthenticated, match="Nothing was sent"):
        await join.join_as_worker([cluster.address], wrong, "w1")
    assert asked == []
    assert len(cluster.tokens_left()) == 1


async def test_token_is_single_use(cluster):
    token = cluster.token()
    await join.join_as_worker([cluster.address], token, "w1")
    assert cluster.tokens_left() == []
    with pytest.raises(Unauthenticated, match="unknown or used"):
        await join.join_as_worker([cluster.address], token, "w2")


async def test_concurrent_masters_never_exceed_the_token_use_count(cluster):
    token = cluster.token(uses=3)
    desks = [cluster.another_desk() for _ in range(3)]
    accepted = []

    async def one(number):
        try:
            await desks[number % 3].service().methods["node.join"](STRANGER, request(token, f"w{number}"))
            accepted.append(number)
        except (Unauthenticated, Unavailable):
            pass

    async with trio.open_nursery() as nursery:
        for number in range(9):
            nursery.start_soon(one, number)
    assert len(accepted) == 3
    assert cluster.tokens_left() == []


async def test_lost_response_spends_only_one_use(cluster):
    token = cluster.token(uses=2)
    cluster.store.lose_answers = 1
    await cluster.desk.service().methods["node.join"](STRANGER, request(token))
    assert cluster.tokens_left()[0].data["uses"] == b"1"


async def test_token_cannot_take_over_an_existing_node(cluster):
    token = cluster.token()
    cluster.store.put(Node(metadata=ObjectMeta(name="w1", uid="u1")))
    with pytest.raises(Conflict, match="orchestr8 delete node w1"):
        await join.join_as_worker([cluster.address], token, "w1")
    assert len(cluster.tokens_left()) == 1


async def test_only_a_token_for_its_name_joins_as_a_node_that_was_restored(cluster):
    cluster.store.put(Node(metadata=ObjectMeta(name="w1", uid="u1", annotations={AWAITS_HOST: "true"})))
    cluster.store.put(Node(metadata=ObjectMeta(name="w2", uid="u2")))
    with pytest.raises(Conflict, match="orchestr8 token create --name w1"):
        await join.join_as_worker([cluster.address], cluster.token(), "w1")
    with pytest.raises(Conflict, match="already exists"):
        await join.join_as_worker([cluster.address], cluster.token(name="w2"), "w2")
    joined = await join.join_as_worker([cluster.address], cluster.token(name="w1"), "w1")
    assert certificates.read(joined.identity.certificate_pem).name == "system:node:w1"


@pytest.mark.parametrize(
    ("changes", "error", "reason"),
    [
        ({"secret": "x" * 26}, Unauthenticated, "unknown or used"),
        ({"role": "master", "name": "m2"}, Unauthenticated, "not for a master"),
        ({"role": "admin"}, BadRequest, "invalid role 'admin'"),
        ({"role": "master", "name": "m9"}, BadRequest, "orchestr8 master add m9 ADDRESS` first"),
        ({"name": "../w1"}, BadRequest, "as in a host name"),
        ({"csr_pem": b"junk"}, BadRequest, "not a certificate request"),
    ],
)
async def test_rejected_join_does_not_spend_the_token(cluster, changes, error, reason):
    token = cluster.token()
    with pytest.raises(error, match=reason):
        await cluster.desk.service().methods["node.join"](STRANGER, {**request(token), **changes})
    assert len(cluster.tokens_left()) == 1


async def test_expired_token_is_rejected(cluster):
    with pytest.raises(Unauthenticated, match="expired"):
        await join.join_as_worker([cluster.address], cluster.token(life=dt.timedelta(0)), "w1")


async def test_token_guessing_is_rate_limited_by_address(cluster):
    token = cluster.token()
    for _ in range(5):
        with pytest.raises(Unauthenticated):
            await cluster.desk.service().methods["node.join"](STRANGER, {**request(token), "secret": "x" * 26})
    with pytest.raises(TooManyRequests):
        await cluster.desk.service().methods["node.join"](STRANGER, request(token))
    await cluster.desk.service().methods["node.join"](RpcPeer("", frozenset(), "10.0.0.9:1"), request(token))


async def test_a_master_joins_before_there_is_a_quorum_and_gets_the_ca(cluster):
    cluster.store.quorum = False
    token = cluster.bootstrap.create("m2", source=cluster.random, ca_sha256=cluster.sha256, now=cluster.clock.now())
    own = ["10.0.0.2", "m2.lan"]
    joined = await join.join_as_master([cluster.address], token, "m2", own, address="10.0.0.2:7443")
    known = certificates.read(joined.identity.certificate_pem)
    assert (known.name, known.organisation) == ("system:master:m2", MASTERS)
    assert {"10.0.0.2", "m2.lan"} <= set(known.addresses)
    assert joined.members == cluster.members
    assert joined.authority.key_pem == cluster.authority.key_pem
    with pytest.raises(Unavailable):
        await join.join_as_master([cluster.address], token, "m2", own, address="10.0.0.2:7443")


@pytest.mark.parametrize("held", [False, True])
async def test_new_master_is_admitted_and_receives_the_member_list(cluster, held):
    token = cluster.token(role="master")
    joined = await join.join_as_master([cluster.address], token, "m4", ["10.0.0.4"], address="10.0.0.4:7443", held=held)
    assert joined.members == {"m1": "10.0.0.1:7443", "m2": "10.0.0.2:7443", "m4": "10.0.0.4:7443"}
    assert cluster.members.held is held
    assert joined.authority is not None and cluster.tokens_left() == []


async def test_rejected_master_gets_the_reason_and_keeps_its_token(cluster):
    cluster.members.refusal = Conflict("there are 9 masters, which is as many as a cluster may have")
    with pytest.raises(Conflict, match="9 masters"):
        token = cluster.token(role="master")
        await join.join_as_master([cluster.address], token, "m4", ["10.0.0.4"], address="10.0.0.4:7443")
    assert len(cluster.tokens_left()) == 1


async def test_a_token_for_one_master_admits_no_other(cluster):
    token = cluster.token(role="master", name="m4")
    with pytest.raises(Unauthenticated, match="this token is for m4, not for m5"):
        await join.join_as_master([cluster.address], token, "m5", ["10.0.0.5"], address="10.0.0.5:7443")
    assert "m5" not in cluster.members
    await join.join_as_master([cluster.address], token, "m4", ["10.0.0.4"], address="10.0.0.4:7443")


async def test_worker_never_gets_the_ca_key(cluster):
    answer = await cluster.desk.service().methods["node.join"](STRANGER, request(cluster.token()))
    assert set(answer) == {"certificate_pem", "ca_pem", "masters"}


# -- renewal -----------------------------------------------------------------------------------------------


def old_identity(cluster, days, subject=None) -> TlsIdentity:
    return identity(cluster.authority, subject or certificates.node("w1"), today() - dt.timedelta(days=days))


async def test_a_node_renews_over_its_own_connection(cluster):
    cluster.store.put(Node(metadata=ObjectMeta(name="w1", uid="u1")))
    old = old_identity(cluster, 60)
    network = TlsNetwork(client=tls_contexts.rpc_client(old.ca_pem, old))
    async with connect(network, cluster.address) as connection:
        new = await join.renew(connection, old)
    assert new.key_pem == old.key_pem
    life = certificates.read(new.certificate_pem).not_after - today()
    assert life > dt.timedelta(days=89)


async def test_node_that_was_down_for_100_days_renews_automatically(cluster):
    cluster.store.put(Node(metadata=ObjectMeta(name="w1", uid="u1")))
    new = await join.renew_expired([cluster.address], old_identity(cluster, 100))
    network = TlsNetwork(client=tls_contexts.rpc_client(new.ca_pem, new))
    async with connect(network, cluster.address):
        pass


@pytest.mark.parametrize(
    ("days", "subject", "there", "reason"),
    [
        (90 + 366, None, True, "more than a year ago"),
        (100, None, False, "node w1 no longer exists"),
        (100, certificates.master("m1", []), True, "only nodes renew here"),
        (100, certificates.admin(), True, "only nodes renew here"),
    ],
)
async def test_rejected_renewal_gives_the_reason(cluster, days, subject, there, reason):
    if there:
        cluster.store.put(Node(metadata=ObjectMeta(name="w1", uid="u1")))
    with pytest.raises(Unauthenticated, match=reason):
        await join.renew_expired([cluster.address], old_identity(cluster, days, subject))


async def test_serving_certificate_cannot_be_renewed_into_a_node_identity(cluster):
    """A user may be allowed to approve kubelet serving certificates but not node identities."""
    cluster.store.put(Node(metadata=ObjectMeta(name="w1", uid="u1")))
    key = ca.new_key()
    request = certificates.signing_request(
        key, certificates.CertificateSubject("system:node:w1", NODES, addresses=("w1",))
    )
    serving = signers.issue(cluster.authority, request, ["digital signature", "server auth"], None, today())
    with pytest.raises(Unauthenticated, match="only nodes renew here"):
        kept = TlsIdentity(cluster.authority.certificate_pem, serving, ca.key_to_pem(key))
        await join.renew_expired([cluster.address], kept)


async def test_a_stolen_certificate_without_its_key_does_not_renew(cluster):
    cluster.store.put(Node(metadata=ObjectMeta(name="w1", uid="u1")))
    old = old_identity(cluster, 10)
    csr_pem = certificates.signing_request(ca.new_key(), certificates.node("w1"))
    with pytest.raises(Unauthenticated, match="signed by the key"):
        await cluster.desk.renew(STRANGER, join.RenewRequest(certificate_pem=old.certificate_pem, csr_pem=csr_pem))


async def test_a_certificate_of_another_ca_does_not_renew(cluster):
    other = identity(ca.create(today()), certificates.node("w1"))
    with pytest.raises(Unauthenticated, match="not issued by"):
        await cluster.desk.renew(STRANGER, join._renewal(other))


async def test_renewal_that_is_immediately_due_again_does_not_spin(autojump_clock):
    epoch = dt.datetime(2030, 1, 1, tzinfo=dt.UTC)
    clock = Clock(epoch.timestamp())
    stale = identity(ca.create(epoch), certificates.node("w1"), epoch - dt.timedelta(days=80))
    asked = []

    async def renew(old):
        asked.append(old)
        return stale

    with trio.move_on_after(86_400):
        await renew_when_due(stale, renew, clock, random.Random(3))
    assert len(asked) == 24


async def test_daemon_renews_at_two_thirds_and_retries_on_failure(autojump_clock):
    epoch = dt.datetime(2030, 1, 1, tzinfo=dt.UTC)
    clock = Clock(epoch.timestamp())
    authority = ca.create(epoch)
    renewed_on = []

    async def renew(old):
        renewed_on.append((clock.now() - epoch).days)
        if len(renewed_on) == 1:
            raise Unavailable("no master answers")
        return identity(authority, certificates.node("w1"), clock.now())

    first = identity(authority, certificates.node("w1"), epoch)
    with trio.move_on_after(100 * 86_400):
        await renew_when_due(first, renew, clock, random.Random(3))
    assert len(renewed_on) == 2
    assert renewed_on[0] == renewed_on[1]
    assert 59 <= renewed_on[0] <= 66


async def test_only_the_pinned_one_of_several_offered_cas_is_trusted(cluster, nursery):
    other = ca.create(today())

    async def offer(peer, params):
        return {"ca_pem": cluster.authority.certificate_pem + other.certificate_pem}

    master = identity(other, certificates.master("m1", []))
    network = TlsNetwork(client=tls_contexts.rpc_client(master.ca_pem), server=tls_contexts.rpc_server(master))
    address = await nursery.start(serve, network, "127.0.0.1:0", untyped_service({"pki.ca": offer}, public=["pki.ca"]))
    with pytest.raises(Unauthenticated, match="not a master of this cluster"):
        await join.join_as_worker([address], cluster.token(), "w1")


async def test_hosts_join_during_a_ca_rotation_with_an_earlier_token(cluster):
    worker_token, master_token = cluster.token(), cluster.token("master")
    own = cluster.trust.authorities.begun(ca.create(today(), is_successor=True), 1).at_step(Step.SIGN)
    cluster.trust.use(own, {})
    worker = (await join.join_as_worker([cluster.address], worker_token, "w1")).identity
    assert (worker.ca_pem, certificates.as_peer(worker.certificate_pem).issuer) == (own.bundle_pem, own.newest.name)
    master = await join.join_as_master([cluster.address], master_token, "m2", ["10.0.0.2"], address="10.0.0.2:7443")
    assert master.authority.key_pem == cluster.authority.key_pem, "with it the others let it in, and give it the rest"


async def test_a_revoked_node_does_not_renew_and_may_join_again(cluster):
    before = (await join.join_as_worker([cluster.address], cluster.token(), "w1")).identity
    cluster.trust.use(cluster.trust.authorities, {"system:node:w1": int(today().timestamp())})
    with pytest.raises(Unauthenticated, match="was revoked"):
        await join.renew_expired([cluster.address], before)
    after = (await join.join_as_worker([cluster.address], cluster.token(), "w1")).identity
    assert not cluster.trust.is_revoked(certificates.as_peer(after.certificate_pem))


async def test_renewal_is_retried_while_the_masters_certificate_is_not_valid_yet(nursery, monkeypatch):
    monkeypatch.setattr(join, "_URGENT_RETRY_SECONDS", 0)
    authority, ahead = ca.create(today()), today() + dt.timedelta(days=100)
    master, node = (
        identity(authority, each, ahead) for each in (certificates.master("m1", []), certificates.node("w1"))
    )
    network = TlsNetwork(client=tls_contexts.rpc_client(master.ca_pem), server=tls_contexts.rpc_server(master))
    addresses = [await nursery.start(serve, network, "127.0.0.1:0", untyped_service({}))]

    async def renew(old):
        if not addresses:
            raise Unauthenticated("this certificate was revoked")
        return await join.renew_expired([addresses.pop()], old)

    with trio.fail_after(60), pytest.raises(Unauthenticated, match="revoked"):
        await renew_when_due(node, renew, Clock(), random.Random(3))
