"""Tests of the DNS resolver with complete messages and upstream servers on loopback."""

from __future__ import annotations

import socket
import struct
from collections.abc import AsyncIterator, Callable
from random import Random

import dns.edns
import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rdatatype
import dns.rrset
import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from orchestr8 import limits
from orchestr8.api.cluster.dns_settings import DnsDomain, DnsSettings, parse_server
from orchestr8.supervise import KeptSockets
from orchestr8.worker.dns.base import DnsData
from orchestr8.worker.dns.forward import receive
from orchestr8.worker.dns.resolver import PendingQuery, Resolver
from orchestr8.worker.dns.server import DnsServer
from orchestr8.worker.dns.upstreams import Upstreams, upstreams
from orchestr8.worker.dns.zone import Zone
from tests.support.dns.objects import endpoint, external, known, service, slice_of
from tests.support.errors import Bug
from tests.support.ports import free_port

OBJECTS = known(
    service("api", "10.96.0.5"),
    service("web"),
    slice_of("web", *(endpoint(f"10.70.1.{number}", f"web-{number}") for number in range(1, 101))),
    external("outside", "www.example.com"),
    external("inside", "api.default.svc.cluster.local"),
    external("circle", "circle.default.svc.cluster.local"),
)


class World:
    """A fake upstream server. It serves ``records``, and does not respond while ``silent`` is set."""

    def __init__(self) -> None:
        self.asked: list[str] = []
        self.over_tcp = 0
        self.records: dict[str, list[str]] = {}
        self.rcode = dns.rcode.NOERROR
        self.silent = False
        self.echo: Callable[[bytes], None] | None = None
        self.address: tuple[str, int] = ("", 0)

    def answer(self, wire: bytes, tcp: bool) -> bytes | None:
        query = dns.message.from_wire(wire)
        name = query.question[0].name.to_text(omit_final_dot=True)
        self.asked.append(name)
        self.over_tcp += tcp
        if self.silent:
            return None
        reply = dns.message.make_response(query)
        reply.set_rcode(self.rcode)
        texts = self.records.get(name.lower(), [])
        for line in texts:
            owner, ttl, _, type_, data = line.split(" ", 4)
            section = reply.authority if type_ == "SOA" else reply.answer
            section.append(dns.rrset.from_text(f"{owner}.", int(ttl), "IN", type_, data))
        if not texts and self.rcode == dns.rcode.NOERROR:
            reply.set_rcode(dns.rcode.NXDOMAIN)
        if tcp:
            return reply.to_wire(max_size=65535)
        if len(reply.to_wire(max_size=65535)) > 1232:
            reply.flags |= dns.flags.TC
            reply.answer = []
        return reply.to_wire()

    async def run(self, task_status: trio.TaskStatus[None]) -> None:
        self.address = ("127.0.0.1", free_port())
        listeners = await trio.open_tcp_listeners(self.address[1], host=self.address[0])
        with trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
            await udp.bind(self.address)
            async with trio.open_nursery() as nursery:
                await nursery.start(trio.serve_listeners, self._converse, listeners)
                task_status.started()
                while True:
                    wire, client = await udp.recvfrom(4096)
                    answer = self.answer(wire, tcp=False)
                    if answer is not None:
                        await udp.sendto(answer, client)

    async def _converse(self, stream: trio.SocketStream) -> None:
        wire = await receive(stream)
        if wire is not None and (answer := self.answer(wire, tcp=True)) is not None:
            await stream.send_all(struct.pack("!H", len(answer)) + answer)


@pytest.fixture
async def world(nursery: trio.Nursery) -> World:
    world = World()
    await nursery.start(world.run)
    return world


class Clock:
    now = 1000.0

    def __call__(self) -> float:
        return self.now


class Asker:
    """A resolver with a helper for querying it."""

    def __init__(self, *worlds: World, split: tuple[tuple[str, tuple[World, ...]], ...] = ()) -> None:
        self.clock = Clock()
        zone = Zone()
        zone.update(OBJECTS)
        self.resolver = Resolver(zone, Random(1), self.clock)
        domains = tuple((suffix, tuple(w.address for w in servers)) for suffix, servers in split)
        self.resolver.use(Upstreams(tuple(w.address for w in worlds), domains), ("10.96.0.0/16", "10.70.1.0/24"))

    async def ask(self, name: str, type_: str = "A", *, tcp: bool = False, **query: object) -> dns.message.Message:
        asked = dns.message.make_query(name, type_, **query)  # type: ignore[arg-type]
        answer = self.resolver.answer_now(asked.to_wire(), tcp=tcp)
        if isinstance(answer, PendingQuery):
            answer = await self.resolver.answer_later(answer)
        assert answer is not None
        message = dns.message.from_wire(answer)
        assert asked.is_response(message)
        return message


def texts(message: dns.message.Message) -> list[str]:
    return [line for rrset in message.answer for line in rrset.to_text().splitlines()]


async def test_service_lookup_is_case_insensitive() -> None:
    answer = await Asker().ask("API.default.SVC.cluster.local")
    assert texts(answer) == ["API.default.SVC.cluster.local. 5 IN A 10.96.0.5"]
    assert answer.flags & dns.flags.AA
    assert answer.flags & dns.flags.RA


@pytest.mark.parametrize(
    ("name", "type_", "rcode"),
    [
        ("none.default.svc.cluster.local", "A", dns.rcode.NXDOMAIN),
        ("api.default.svc.cluster.local", "AAAA", dns.rcode.NOERROR),
        ("default.svc.cluster.local", "A", dns.rcode.NOERROR),
        ("9.9.96.10.in-addr.arpa", "PTR", dns.rcode.NXDOMAIN),
        ("5.0.96.10.in-addr.arpa", "A", dns.rcode.NOERROR),
    ],
)
async def test_negative_response_has_an_soa_with_its_ttl(name: str, type_: str, rcode: dns.rcode.Rcode) -> None:
    answer = await Asker().ask(name, type_)
    assert answer.rcode() == rcode
    assert not answer.answer
    (soa,) = answer.authority
    assert soa.rdtype == dns.rdatatype.SOA
    assert (soa.ttl, soa[0].minimum) == (5, 5)
    assert dns.name.from_text(name).is_subdomain(soa.name)


async def test_zone_serves_soa_ns_and_version_records() -> None:
    asker = Asker()
    assert "hostmaster.cluster.local." in texts(await asker.ask("cluster.local", "SOA"))[0]
    assert texts(await asker.ask("cluster.local", "NS")) == ["cluster.local. 5 IN NS ns.dns.cluster.local."]
    assert texts(await asker.ask("dns-version.cluster.local", "TXT")) == ['dns-version.cluster.local. 5 IN TXT "1.1.0"']


async def test_ptr_query_returns_the_service_name() -> None:
    answer = await Asker().ask("5.0.96.10.in-addr.arpa", "PTR")
    assert texts(answer) == ["5.0.96.10.in-addr.arpa. 5 IN PTR api.default.svc.cluster.local."]


async def test_external_name_is_resolved_upstream(world: World) -> None:
    world.records["www.example.com"] = ["www.example.com 60 IN A 192.0.2.7"]
    answer = await Asker(world).ask("outside.default.svc.cluster.local")
    assert texts(answer) == [
        "outside.default.svc.cluster.local. 5 IN CNAME www.example.com.",
        "www.example.com. 60 IN A 192.0.2.7",
    ]


async def test_in_cluster_external_name_is_followed_and_loops_terminate() -> None:
    answer = await Asker().ask("inside.default.svc.cluster.local")
    assert texts(answer)[-1] == "api.default.svc.cluster.local. 5 IN A 10.96.0.5"
    assert (await Asker().ask("circle.default.svc.cluster.local")).rcode() == dns.rcode.NOERROR


async def test_truncated_udp_response_is_complete_over_tcp() -> None:
    asker = Asker()
    short = await asker.ask("web.default.svc.cluster.local")
    assert short.flags & dns.flags.TC
    assert len(texts(await asker.ask("web.default.svc.cluster.local", tcp=True))) == 100


async def test_edns_is_used_only_if_the_client_uses_it() -> None:
    asker = Asker()
    assert (await asker.ask("api.default.svc.cluster.local")).edns == -1
    answer = await asker.ask("api.default.svc.cluster.local", use_edns=0, payload=4096)
    assert (answer.edns, answer.payload) == (0, 1232)
    new = await asker.ask("api.default.svc.cluster.local", use_edns=1)
    assert new.rcode() == dns.rcode.BADVERS


async def test_multiple_addresses_are_shuffled() -> None:
    asker = Asker()
    first = {texts(await asker.ask("web.default.svc.cluster.local", tcp=True))[0] for _ in range(10)}
    assert len(first) > 1


async def test_upstream_response_is_cached_for_its_ttl(world: World) -> None:
    world.records["a.example.com"] = ["a.example.com 60 IN A 192.0.2.1"]
    asker = Asker(world)
    await asker.ask("a.example.com")
    asker.clock.now += 20
    assert texts(await asker.ask("a.example.com")) == ["a.example.com. 40 IN A 192.0.2.1"]
    assert world.asked == ["a.example.com"]
    asker.clock.now += 41
    assert texts(await asker.ask("a.example.com")) == ["a.example.com. 60 IN A 192.0.2.1"]
    assert len(world.asked) == 2


async def test_negative_response_is_cached_for_the_soa_minimum(world: World) -> None:
    world.records["b.example.com"] = ["example.com 900 IN SOA ns.example.com. root.example.com. 1 2 3 4 30"]
    world.rcode = dns.rcode.NXDOMAIN
    asker = Asker(world)
    for later in (0, 29, 2):
        asker.clock.now += later
        assert (await asker.ask("b.example.com")).rcode() == dns.rcode.NXDOMAIN
    assert len(world.asked) == 2


async def test_the_cache_is_bounded(world: World) -> None:
    asker = Asker(world)
    asker.resolver.forwarder.cache.__init__(entries=10)  # type: ignore[misc]
    for number in range(30):
        world.records[f"n{number}.example.com"] = [f"n{number}.example.com 60 IN A 192.0.2.1"]
        await asker.ask(f"n{number}.example.com")
    assert len(asker.resolver.forwarder.cache) == 10
    await asker.ask("n29.example.com")
    await asker.ask("n0.example.com")
    assert len(world.asked) == 31, "the newest is remembered, the oldest is not"


async def test_truncated_upstream_response_is_retried_over_tcp(world: World) -> None:
    world.records["big.example.com"] = [f"big.example.com 60 IN A 192.0.2.{n}" for n in range(200)]
    answer = await Asker(world).ask("big.example.com", tcp=True)
    assert len(texts(answer)) == 200
    assert world.over_tcp == 1


async def test_unresponsive_upstream_is_skipped_for_a_while(world: World, nursery: trio.Nursery) -> None:
    mute = World()
    mute.silent = True
    await nursery.start(mute.run)
    world.records["c.example.com"] = ["c.example.com 0 IN A 192.0.2.1"]
    asker = Asker(mute, world)
    assert len(texts(await asker.ask("c.example.com"))) == 1
    assert len(texts(await asker.ask("c.example.com"))) == 1
    assert (len(mute.asked), len(world.asked)) == (1, 2)


async def test_refused_query_is_retried_on_the_next_upstream(world: World, nursery: trio.Nursery) -> None:
    other = World()
    other.rcode = dns.rcode.REFUSED
    await nursery.start(other.run)
    world.records["d.example.com"] = ["d.example.com 60 IN A 192.0.2.1"]
    assert len(texts(await Asker(other, world).ask("d.example.com"))) == 1
    assert (await Asker(other).ask("d.example.com")).rcode() == dns.rcode.REFUSED


async def test_servfail_without_upstreams() -> None:
    assert (await Asker().ask("example.com")).rcode() == dns.rcode.SERVFAIL


async def test_domain_can_have_its_own_upstreams(world: World, nursery: trio.Nursery) -> None:
    corp, lab = World(), World()
    for each in (corp, lab):
        await nursery.start(each.run)
    asker = Asker(world, split=(("lab.corp.example", (lab,)), ("corp.example", (corp,))))
    for name in ("a.corp.example", "x.lab.corp.example", "notcorp.example", "corp.example"):
        await asker.ask(name)
    assert (corp.asked, lab.asked, world.asked) == (
        ["a.corp.example", "corp.example"], ["x.lab.corp.example"], ["notcorp.example"]
    )  # fmt: skip


async def test_concurrent_identical_queries_share_one_upstream_query(world: World, nursery: trio.Nursery) -> None:
    world.records["e.example.com"] = ["e.example.com 0 IN A 192.0.2.1"]
    asker = Asker(world)
    async with trio.open_nursery() as many:
        for _ in range(20):
            many.start_soon(asker.ask, "e.example.com")
    assert world.asked == ["e.example.com"]


async def test_response_from_a_removed_upstream_is_not_cached(world: World, nursery: trio.Nursery) -> None:
    other = World()
    await nursery.start(other.run)
    world.records["m.example.com"] = ["m.example.com 300 IN A 192.0.2.1"]
    other.records["m.example.com"] = ["m.example.com 300 IN A 192.0.2.2"]
    asker, answer = Asker(world), world.answer

    def change(wire: bytes, tcp: bool) -> bytes | None:
        """Change the upstream servers while the query is in progress."""
        asker.resolver.use(Upstreams((other.address,)), ())
        return answer(wire, tcp)

    world.answer = change  # type: ignore[method-assign]
    await asker.ask("m.example.com")
    assert texts(await asker.ask("m.example.com")) == ["m.example.com. 300 IN A 192.0.2.2"]


@pytest.mark.parametrize(
    ("wire", "rcode"),
    [
        (dns.message.make_query("x.", "AXFR", id=1).to_wire(), dns.rcode.REFUSED),
        (dns.message.make_query("version.bind.", "TXT", "CH", id=1).to_wire(), dns.rcode.REFUSED),
        (b"\x12\x34\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00", dns.rcode.FORMERR),
        (b"\x12\x34\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\xff", dns.rcode.FORMERR),
        (b"\x12\x34\x20\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00\x01\x00\x01", dns.rcode.NOTIMP),
    ],
)
async def test_unsupported_or_malformed_query_gets_an_error_rcode(wire: bytes, rcode: dns.rcode.Rcode) -> None:
    answer = Asker().resolver.answer_now(wire, tcp=False)
    assert isinstance(answer, bytes)
    assert dns.message.from_wire(answer).rcode() == rcode
    assert answer[:2] == wire[:2]


@given(st.binary(max_size=80))
def test_arbitrary_bytes_do_not_crash_the_resolver(noise: bytes) -> None:
    resolver = Resolver(Zone(), Random(1), Clock())
    query = dns.message.make_query("api.default.svc.cluster.local", "A", use_edns=0).to_wire()
    for wire in (noise, query[:12] + noise, query[:-4] + noise):
        resolver.answer_now(wire, tcp=False)


@pytest.mark.parametrize("host", [f"{'x' * 64}.example.com", "a..b", "x." * 130])
async def test_invalid_record_fails_only_its_own_query(host: str) -> None:
    asker = Asker()
    zone = asker.resolver._zone
    zone.update(
        {**OBJECTS, **known(external("wrong", host), slice_of("web", endpoint("fe80::1%eth0", "y" * 64), name="w"))}
    )
    assert (await asker.ask("wrong.default.svc.cluster.local")).rcode() == dns.rcode.SERVFAIL
    assert (
        texts(await asker.ask("web.default.svc.cluster.local", "AAAA")) == []
    )  # an address with a zone ID is not valid
    assert len(texts(await asker.ask("api.default.svc.cluster.local"))) == 1


async def test_responses_are_ignored() -> None:
    query = dns.message.make_query("api.default.svc.cluster.local", "A")
    assert Asker().resolver.answer_now(dns.message.make_response(query).to_wire(), tcp=False) is None


def test_settings_override_resolv_conf_and_own_address_is_excluded() -> None:
    own_address = (("169.254.1.1", 53),)
    file = "# x\nnameserver 169.254.1.1\nnameserver 10.0.0.2\nsearch a.b\nnameserver fd00::2\nnameserver nonsense\n"
    assert upstreams(DnsSettings(), file, own_address) == Upstreams((("10.0.0.2", 53), ("fd00::2", 53)))
    settings = DnsSettings(
        upstreams=("10.9.9.9:5353", "169.254.1.1"),
        domains=(
            DnsDomain(suffix="corp.", servers=("[fd00::9]:54",)),
            DnsDomain(suffix="a.corp", servers=("10.0.0.7",)),
        ),
    )
    assert upstreams(settings, file, own_address) == Upstreams(
        (("10.9.9.9", 5353),), (("a.corp", (("10.0.0.7", 53),)), ("corp", (("fd00::9", 54),)))
    )


@pytest.mark.parametrize("text", ["", "x", "10.0.0.1:", "10.0.0.1:0", "10.0.0.1:70000", "[fd00::1", "1.2.3.4:5:6"])
def test_invalid_server_address_parses_to_none(text: str) -> None:
    assert parse_server(text) is None


# -- with sockets -----------------------------------------------------------------------------------------------


@pytest.fixture
async def served(nursery: trio.Nursery, world: World) -> AsyncIterator[tuple[str, int]]:
    """Run the server on this host's loopback, with ``world`` as its upstream server."""
    address = ("127.0.0.1", free_port())
    host, port = world.address
    service = DnsServer(Random(1), address=address[0], port=address[1])
    settings = DnsSettings(upstreams=(f"{host}:{port}",))
    service.update(DnsData(objects=OBJECTS, settings=settings, clients=(), ranges=("10.96.0.0/16",)))

    async def no_file() -> str:
        return ""

    async with trio.open_nursery() as serving:
        serving.start_soon(service.run, no_file)
        yield address
        serving.cancel_scope.cancel()


async def test_udp_and_tcp_serve_cluster_and_upstream_names(served: tuple[str, int], world: World) -> None:
    world.records["f.example.com"] = ["f.example.com 60 IN A 192.0.2.1"]
    await trio.testing.wait_all_tasks_blocked()
    with trio.fail_after(10):
        with trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            await sock.connect(served)
            for name, address in (("api.default.svc.cluster.local", "10.96.0.5"), ("f.example.com", "192.0.2.1")):
                query = dns.message.make_query(name, "A")
                await sock.send(query.to_wire())
                assert texts(dns.message.from_wire(await sock.recv(4096)))[0].endswith(address)
        async with await trio.open_tcp_stream(*served) as stream:
            for count, name in ((100, "web.default.svc.cluster.local"), (1, "f.example.com")):
                wire = dns.message.make_query(name, "A").to_wire()
                await stream.send_all(struct.pack("!H", len(wire)) + wire)
                answer = await receive(stream)
                assert answer is not None
                assert len(texts(dns.message.from_wire(answer))) == count


async def test_exception_loses_only_its_query(served: tuple[str, int], monkeypatch, unexpected_errors) -> None:
    Bug(monkeypatch, Resolver, "answer_now", "poison")
    await trio.testing.wait_all_tasks_blocked()
    with trio.fail_after(10), trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        await sock.connect(served)
        for name in ("poison", "api"):
            await sock.send(dns.message.make_query(f"{name}.default.svc.cluster.local", "A").to_wire())
        assert texts(dns.message.from_wire(await sock.recv(4096)))[0].endswith("10.96.0.5")
    assert unexpected_errors.take() == ["a DNS query"]


async def test_queries_queue_in_the_kept_socket_across_a_worker_restart(nursery: trio.Nursery) -> None:
    """The test keeps the socket open, as systemd does across a restart of the unit."""
    sockets = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    sockets.bind(("127.0.0.1", free_port()))
    address = sockets.getsockname()
    with trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        await client.connect(address)
        await client.send(dns.message.make_query("api.default.svc.cluster.local", "A").to_wire())
        service = DnsServer(
            Random(1), KeptSockets("", {"dns-udp": sockets.detach()}), address=address[0], port=address[1]
        )
        service.update(DnsData(objects=OBJECTS, settings=DnsSettings(), clients=(), ranges=()))

        async def no_file() -> str:
            return ""

        nursery.start_soon(service.run, no_file)
        with trio.fail_after(10):
            answer = dns.message.from_wire(await client.recv(4096))
    assert texts(answer) == ["api.default.svc.cluster.local. 5 IN A 10.96.0.5"]


def test_only_this_host_and_its_pods_may_query() -> None:
    service = DnsServer(Random(1))
    clients = ("10.0.0.9", "10.70.1.0/24", "fd00:1::/64")
    service.update(DnsData(objects={}, settings=DnsSettings(), clients=clients, ranges=()))
    may = ("127.0.0.1", "169.254.1.1", "10.0.0.9", "10.70.1.77", "fd00:1::5")
    may_not = ("10.0.0.8", "10.70.2.5", "192.0.2.1", "169.254.1.2", "fd00:2::5")
    assert [service.is_allowed(address) for address in (*may, *may_not)] == [True] * len(may) + [False] * len(may_not)


async def test_forwarding_loop_costs_one_query_and_returns_servfail(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    autojump_clock.autojump_threshold = 0.05  # lets the kernel deliver the datagram before the clock jumps
    asker, questions = Asker(), list[bytes]()

    async def echo(task_status: trio.TaskStatus[tuple[str, int]]) -> None:
        with trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
            await udp.bind(("127.0.0.1", 0))
            task_status.started(udp.getsockname())
            while True:
                wire, client = await udp.recvfrom(4096)
                questions.append(wire)
                waiting = asker.resolver.answer_now(wire, tcp=False)
                assert isinstance(waiting, PendingQuery)
                nursery.start_soon(back, udp, waiting, client)

    async def back(udp: trio.socket.SocketType, waiting: PendingQuery, client: tuple[str, int]) -> None:
        await udp.sendto(await asker.resolver.answer_later(waiting), client)

    address = await nursery.start(echo)
    asker.resolver.use(Upstreams((address,)), ())
    assert (await asker.ask("loop.example.com")).rcode() == dns.rcode.SERVFAIL
    assert len(questions) == 1


async def test_pending_upstream_queries_do_not_block_cluster_queries(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "DNS_IN_FLIGHT", 2)
    monkeypatch.setattr(limits, "DNS_SERVER_SECONDS", 600)  # the upstream queries stay pending
    mute = World()
    mute.silent = True
    await nursery.start(mute.run)
    address = ("127.0.0.1", free_port())
    service = DnsServer(Random(1), address=address[0], port=address[1])
    host, port = mute.address
    settings = DnsSettings(upstreams=(f"{host}:{port}",))
    service.update(DnsData(objects=OBJECTS, settings=settings, clients=(), ranges=()))

    async def no_file() -> str:
        return ""

    nursery.start_soon(service.run, no_file)
    await trio.testing.wait_all_tasks_blocked()
    with trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        await client.connect(address)
        for number in range(5):
            await client.send(dns.message.make_query(f"n{number}.example.com", "A").to_wire())
        await client.send(dns.message.make_query("api.default.svc.cluster.local", "A").to_wire())
        with trio.fail_after(60):
            answer = dns.message.from_wire(await client.recv(4096))
    assert texts(answer)[0].endswith("10.96.0.5")
    assert len(mute.asked) == 2
