import datetime as dt
import random
import socket
import ssl
from functools import partial

import pytest
import trio
import trio.testing

from orchestr8 import limits
from orchestr8.errors import (
    CertificateRefused,
    ConfigError,
    Forbidden,
    OutcomeUnknown,
    Unauthenticated,
    Unavailable,
    from_code,
)
from orchestr8.pki import ca, certificates, tls_contexts
from orchestr8.pki.files import TlsIdentity
from orchestr8.rpc.connection import connect
from orchestr8.rpc.network import TlsNetwork, split_address
from orchestr8.rpc.server import serve
from orchestr8.rpc.service import MASTERS, NODES
from tests.support.pki.identities import NOW, identity, today
from tests.support.rpc.services import untyped_service


async def whoami(peer, params):
    return {"name": peer.name, "roles": sorted(peer.roles)}


SERVICE = untyped_service({"whoami": whoami, "hello": whoami}, public=["hello"])


@pytest.fixture
def authority():
    return ca.create(today())


@pytest.fixture
async def address(nursery, authority):
    master = identity(authority, certificates.master("m1", ["127.0.0.1"]))
    network = TlsNetwork(client=tls_contexts.rpc_client(master.ca_pem, master), server=tls_contexts.rpc_server(master))
    return await nursery.start(serve, network, "127.0.0.1:0", SERVICE)


def node_network(authority, subject=None):
    node = identity(authority, subject or certificates.node("w1"))
    return TlsNetwork(client=tls_contexts.rpc_client(node.ca_pem, node))


async def test_each_side_identifies_the_other_by_its_certificate(address, authority):
    async with connect(node_network(authority), address) as connection:
        assert await connection.call("whoami") == {"name": "system:node:w1", "roles": [NODES]}
        assert (connection.peer.name, connection.peer.roles) == ("system:master:m1", {MASTERS})
        assert connection.peer.short_name == "m1"


async def test_only_public_methods_work_without_a_certificate(address, authority):
    network = TlsNetwork(client=tls_contexts.rpc_client(authority.certificate_pem))
    async with connect(network, address) as connection:
        assert await connection.call("hello") == {"name": "", "roles": []}
        with pytest.raises(Forbidden):
            await connection.call("whoami")


async def test_user_certificate_grants_no_rpc_role(address, authority):
    async with connect(node_network(authority, certificates.admin()), address) as connection:
        assert await connection.call("hello") == {"name": "kubernetes-admin", "roles": []}
        with pytest.raises(Forbidden):
            await connection.call("whoami")


@pytest.mark.parametrize("subject", [None, certificates.admin()], ids=["no certificate", "a person"])
async def test_unauthenticated_peer_cannot_send_large_frames(address, authority, subject):
    network = node_network(authority, subject)
    if subject is None:
        network = TlsNetwork(client=tls_contexts.rpc_client(authority.certificate_pem))
    async with connect(network, address) as connection:
        with pytest.raises(OutcomeUnknown, match="a frame of 65553 bytes was announced, the limit is 65536"):
            await connection.call("hello", bytes(limits.RPC_FRAME_BYTES_BEFORE_LOGIN))


async def test_certificate_of_another_ca_fails_the_handshake(address, authority):
    other = identity(ca.create(today()), certificates.node("w1"))
    network = TlsNetwork(client=tls_contexts.rpc_client(authority.certificate_pem, other))
    with pytest.raises(Unavailable, match="refused this connection"):
        async with connect(network, address):
            pass


async def test_expired_certificate_fails_the_handshake(address, authority):
    key = ca.new_key()
    old = certificates.issue(authority, key.public_key(), certificates.node("w1"), NOW)
    network = TlsNetwork(
        client=tls_contexts.rpc_client(
            authority.certificate_pem, TlsIdentity(authority.certificate_pem, old, ca.key_to_pem(key))
        )
    )
    with pytest.raises(Unavailable, match="refused this connection"):
        async with connect(network, address):
            pass


async def test_client_rejects_a_server_of_another_cluster(address):
    with pytest.raises(Unauthenticated, match="is not a master of this cluster"):
        async with connect(node_network(ca.create(today())), address):
            pass


async def test_a_nodes_certificate_cannot_pose_as_a_master(nursery, authority):
    node = identity(authority, certificates.node("w1"))
    thief = TlsNetwork(client=tls_contexts.rpc_client(node.ca_pem, node), server=tls_contexts.rpc_server(node))
    address = await nursery.start(serve, thief, "127.0.0.1:0", SERVICE)
    with pytest.raises(Unauthenticated, match="is not a master of this cluster"):
        async with connect(node_network(authority), address):
            pass


async def test_master_is_rejected_at_an_address_missing_from_its_certificate(nursery, authority):
    master = identity(
        authority, certificates.CertificateSubject("system:master:m1", MASTERS, serves=True, addresses=("10.9.9.9",))
    )
    network = TlsNetwork(client=tls_contexts.rpc_client(master.ca_pem, master), server=tls_contexts.rpc_server(master))
    address = await nursery.start(serve, network, "127.0.0.1:0", SERVICE)
    with pytest.raises(Unauthenticated, match="IP address mismatch"):
        async with connect(node_network(authority), address):
            pass


@pytest.mark.parametrize("output", [b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", bytes(100)], ids=["plain HTTP", "zeros"])
async def test_non_tls_connection_is_closed_and_others_are_served(address, authority, monkeypatch, output):
    monkeypatch.setattr(limits, "RPC_HANDSHAKE_SECONDS", 600)  # this timeout must not be what closes the connection
    stream = await trio.open_tcp_stream(*split_address(address))
    await stream.send_all(output)
    with trio.fail_after(60):
        try:
            while await stream.receive_some():
                pass
        except trio.BrokenResourceError:
            pass
    await stream.aclose()
    async with connect(node_network(authority), address) as connection:
        assert (await connection.call("whoami"))["name"] == "system:node:w1"


async def test_tls_1_2_is_rejected(address, authority):
    context = tls_contexts.rpc_client(authority.certificate_pem)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(Unavailable, match="handshake"):
        async with connect(TlsNetwork(client=context), address):
            pass


async def test_garbage_inside_tls_closes_that_connection_only(address, authority):
    network = node_network(authority)
    async with connect(network, address) as good:
        transport, _ = await network.dial(address)
        await transport.send_all(random.Random(1).randbytes(4000))
        with trio.fail_after(60):
            garbage = b""
            while data := await transport.receive_some():
                garbage += data
        assert b"was announced" in garbage
        await trio.aclose_forcefully(transport)
        assert (await good.call("whoami"))["name"] == "system:node:w1"


@pytest.mark.parametrize("shakes_hands", [False, True])
async def test_unauthenticated_connections_do_not_lock_out_nodes(address, authority, monkeypatch, shakes_hands):
    monkeypatch.setattr(limits, "RPC_UNAUTHENTICATED_CONNECTIONS", 3)
    monkeypatch.setattr(limits, "RPC_CONNECTIONS", 5)
    stranger = TlsNetwork(client=tls_contexts.rpc_client(authority.certificate_pem))

    async def arrive():
        return (
            (await stranger.dial(address))[0] if shakes_hands else await trio.open_tcp_stream(*split_address(address))
        )

    crowd = [await arrive() for _ in range(5)]
    async with connect(node_network(authority), address) as connection:
        assert (await connection.call("whoami"))["name"] == "system:node:w1"
    for one in crowd:
        await trio.aclose_forcefully(one)


async def test_closed_port_is_unavailable(authority):
    with pytest.raises(Unavailable, match=r"cannot reach 127.0.0.1:1"):
        async with connect(node_network(authority), "127.0.0.1:1"):
            pass


async def test_both_ends_set_a_tcp_user_timeout(nursery, authority):
    patience = []

    async def handler(stream, peer):
        patience.append(unacknowledged_milliseconds(stream))

    master = identity(authority, certificates.master("m1", ["127.0.0.1"]))
    network = TlsNetwork(client=tls_contexts.rpc_client(master.ca_pem, master), server=tls_contexts.rpc_server(master))
    address = await nursery.start(network.serve, "127.0.0.1:0", handler)
    stream, _ = await network.dial(address)
    patience.append(unacknowledged_milliseconds(stream))
    await stream.receive_some()  # returns when the handler has finished
    await trio.aclose_forcefully(stream)
    assert patience == [limits.RPC_UNACKNOWLEDGED_SECONDS * 1000] * 2


def unacknowledged_milliseconds(stream):
    return stream.transport_stream.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)


async def test_port_that_drops_packets_times_out_as_unavailable(authority, autojump_clock):
    with socket.socket() as full:
        full.bind(("127.0.0.1", 0))
        full.listen(0)
        waiting = [socket.socket() for _ in range(2)]
        for one in waiting:  # the accept queue holds backlog + 1 connections; the kernel drops further ones
            one.setblocking(False)
            one.connect_ex(full.getsockname())
        with pytest.raises(Unavailable, match=r"no response in 3 s"):
            await node_network(authority).dial(f"127.0.0.1:{full.getsockname()[1]}")
        for one in waiting:
            one.close()


async def test_a_renewed_certificate_is_used_for_the_next_connection(address, authority):
    network = node_network(authority)
    renewed = identity(authority, certificates.node("w2"))
    async with connect(network, address) as before:
        network.use(client=tls_contexts.rpc_client(renewed.ca_pem, renewed))
        assert (await before.call("whoami"))["name"] == "system:node:w1"
    async with connect(network, address) as after:
        assert (await after.call("whoami"))["name"] == "system:node:w2"


@pytest.mark.parametrize("text", ["10.0.0.1", ":7443", "host:", "host:x", "host:70000"])
def test_an_address_needs_host_and_port(text):
    with pytest.raises(ConfigError, match="host:port"):
        split_address(text)


def test_ipv6_addresses_are_bracketed():
    assert split_address("[fd00::1]:7443") == ("fd00::1", 7443)


async def test_clock_skew_in_the_handshake_is_reported_on_both_sides(address, authority, capsys):
    """No test can change the master's clock, so the node's certificate is valid from tomorrow."""
    tomorrow = today() + dt.timedelta(days=1)
    node = identity(authority, certificates.node("w1"), tomorrow)
    with pytest.raises(CertificateRefused, match=r"refused this connection.*check its clock"):
        async with connect(TlsNetwork(client=tls_contexts.rpc_client(node.ca_pem, node)), address):
            pass
    await trio.testing.wait_all_tasks_blocked()
    assert f"certificate is not yet valid according to this host's clock ({today():%Y-%m-%d}" in "".join(
        capsys.readouterr()
    )
    assert type(from_code("Unavailable", "")) is Unavailable


async def test_non_tls_server_gets_a_specific_error(nursery):
    async def ssh(stream):
        await stream.send_all(b"SSH-2.0-OpenSSH\r\n")
        await stream.receive_some()

    (listener,) = await nursery.start(partial(trio.serve_tcp, host="127.0.0.1"), ssh, 0)
    with pytest.raises(Unavailable, match="does not speak TLS"):
        await TlsNetwork(client=tls_contexts.rpc_client_unverified()).dial(
            f"127.0.0.1:{listener.socket.getsockname()[1]}"
        )
