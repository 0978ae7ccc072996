"""Tests that invalid, hostile and malformed input is rejected with a reason and has no side effects."""

from __future__ import annotations

import contextlib
import datetime as dt
import json
import random
import ssl
import struct
import time
from collections.abc import Iterator
from typing import Any

import msgpack
import pytest

from orchestr8 import limits
from orchestr8.api.encoding import codec
from orchestr8.pki import ca, certificates, join_tokens
from tests.cluster.api import CONFIG_MAPS, NODES, Refused, is_ready, until
from tests.cluster.cluster import API_PORT, ORCHESTR8, RPC_PORT, Cluster
from tests.cluster.conftest import MakeLab, choose_masters
from tests.cluster.lab import Host
from tests.cluster.strangers import WELCOME, Stranger

NOW = dt.datetime.now(dt.UTC)


@pytest.fixture(scope="module")
def shared_cluster(session_lab_of: MakeLab, request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Use a new cluster, because the leftovers of other tests can cause writes minutes later."""
    masters, workers = choose_masters(request), ("w1", "w2")
    with session_lab_of(*masters, *workers) as lab, Cluster(lab, masters, workers) as cluster:
        cluster.start_masters()
        cluster.start_workers()
        settled(cluster, quiet_seconds=5)
        yield cluster


@pytest.fixture
def stranger(cluster: Cluster) -> Iterator[Stranger]:
    """Yield a raw client, and check afterwards that it did no harm.

    The state must be unchanged, every master and worker must still be running, and no internal error may have occurred.
    """
    before = settled(cluster)
    yield Stranger(cluster)
    assert_unchanged(cluster, before)
    assert all(process.poll() is None for process in cluster.processes.values())
    for master in cluster.masters:
        connection, metrics = cluster.api.open_stream(master.ip, "/metrics")
        with contextlib.closing(connection):
            assert b"\norchestr8_api_unforeseen_errors_total 0\n" in metrics.read()
    cluster.api.request("POST", f"{CONFIG_MAPS}?dryRun=All", {"metadata": {"name": "goes-on"}})
    assert all(is_ready(node) for node in cluster.api.items(NODES))


def settled(cluster: Cluster, quiet_seconds: float = 0.2) -> list[int]:
    """Wait until all masters stay at the same revision for ``quiet_seconds``, and return their revisions."""
    revisions, changed_at = [], 0.0

    def is_stable() -> bool:
        nonlocal revisions, changed_at
        polled_at, previous = time.monotonic(), revisions
        revisions = [cluster.api.at(m.ip).get("/orchestr8/v1/status")["revision"] for m in cluster.masters]
        if revisions != previous:
            changed_at = time.monotonic()
        return len(set(revisions)) == 1 and polled_at - changed_at >= quiet_seconds

    until("the revision stops changing", is_stable, holds=bool, step=0.1, seconds=90)
    return revisions


def assert_unchanged(cluster: Cluster, before: list[int]) -> None:
    """Assert that the only writes since ``before`` are events about nodes, such as a nearly full disk."""
    written = set(range(before[0] + 1, settled(cluster)[0] + 1))
    events = cluster.api.items("/api/v1/events?fieldSelector=involvedObject.kind=Node")
    assert written <= {int(each["metadata"]["resourceVersion"]) for each in events}


def logged(cluster: Cluster, host: Host, *words: str) -> None:
    """Wait until the master's log has a line that contains all these words."""
    log = cluster.lab.directory / f"{host.name}-master.log"
    until(
        f"{log.name} contains {words}",
        lambda: log.read_text().splitlines(),
        holds=lambda lines: any(all(word in line for word in words) for line in lines),
    )


# -- the RPC protocol -----------------------------------------------------------------------------------------------


def frame(body: bytes) -> bytes:
    return struct.pack(">I", len(body)) + body


def test_malformed_frame_is_reported_logged_and_closes_the_connection(cluster: Cluster, stranger: Stranger) -> None:
    cases = [
        (b"\xff\xff\xff\xff", "a frame of 4294967295 bytes was announced"),
        (b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", "a frame of 1195725856 bytes was announced"),
        (frame(b"\x91" * 50_000), "does not contain exactly one valid msgpack value: StackError"),
        (frame(b"\x91" * 40 + b"\xc0"), "nested deeper than 32 levels"),
        (frame(b"\xc7\x01\x05x"), "max_ext_len"),
        (frame(b"\xdd\xff\xff\xff\xff"), "max_array_len"),
        (frame(random.Random(8).randbytes(2_000)), "does not contain exactly one valid msgpack value"),
        (frame(msgpack.packb({"what": "is this"})), "a frame must be a list"),
    ]
    for data, why in cases:
        response = stranger.say(RPC_PORT, data)
        assert response.startswith(WELCOME) and why.encode() in response
        logged(cluster, stranger.master, "connection closed", why)
    node = stranger.worker_identity(cluster.workers[0])
    for data, why in cases:
        assert why.encode() in stranger.say(RPC_PORT, data, node)


def test_partial_frame_is_harmless(cluster: Cluster, stranger: Stranger) -> None:
    for part in (b"", b"\0", b"\0\0\1\0", b"\0\0\1\0half"):
        stranger.say(RPC_PORT, part, stranger.worker_identity(cluster.workers[0]), leave=True)


def test_untrusted_or_expired_certificate_fails_the_handshake(cluster: Cluster, stranger: Stranger) -> None:
    admin, node = certificates.admin(), certificates.node("w1")
    elsewhere, long_ago = ca.create(NOW), NOW - dt.timedelta(days=1_000)
    for port, subject, request in ((RPC_PORT, node, b""), (API_PORT, admin, b"GET /api HTTP/1.1\r\nhost: x\r\n\r\n")):
        for identity, why in (
            (stranger.issue_identity(subject, elsewhere, NOW), "certificate verify failed"),
            (stranger.issue_identity(subject, stranger.authority(), long_ago), "certificate has expired"),
        ):
            response = b""
            with contextlib.suppress(ssl.SSLError):
                response = stranger.say(port, request, identity)
            assert WELCOME not in response and b"HTTP" not in response
            logged(cluster, stranger.master, "handshake", why)


def test_a_node_cannot_act_as_a_master_or_as_another_node(cluster: Cluster, stranger: Stranger) -> None:
    identity = stranger.worker_identity(cluster.workers[0])
    pod = {"metadata": {"name": "x"}, "spec": {"containers": [{"name": "a", "image": "b"}]}}
    for request, body in (
        ("GET /api/v1/namespaces/kube-system/secrets", None),
        ("POST /api/v1/namespaces/default/pods", pod),
        ("PATCH /api/v1/nodes/w2/status", {"status": {"conditions": []}}),
        ("DELETE /api/v1/nodes/w2", None),
        ("DELETE /api/v1/nodes/w1", None),
    ):
        code, answer = stranger.ask(
            request,
            b"" if body is None else json.dumps(body).encode(),
            identity,
            content_type="application/merge-patch+json" if request.startswith("PATCH") else "application/json",
        )
        assert (code, answer["reason"]) == (403, "Forbidden"), request
        assert 'User "system:node:w1" cannot' in answer["message"]


def test_plaintext_connection_is_rejected_and_logged(cluster: Cluster, stranger: Stranger) -> None:
    request = b"GET /api HTTP/1.1\r\nhost: x\r\n\r\n"
    log = cluster.lab.directory / f"{stranger.master.name}-master.log"

    def send_and_read_log() -> str:
        assert b"this port only accepts HTTPS" in stranger.send_plaintext(API_PORT, request)
        assert WELCOME not in stranger.send_plaintext(RPC_PORT, request)
        return "\n".join(line for line in log.read_text().splitlines() if "HTTP_REQUEST" in line)

    until(
        "both rejections are logged (other tests may have exhausted this minute's log rate limit)",
        send_and_read_log,
        holds=lambda lines: "TLS handshake failed" in lines and "handshake refused" in lines,
        seconds=70,
        step=0.5,
    )


# -- joining --------------------------------------------------------------------------------------------------------


def join(host: Host, address: str, token: str, name: str, *options: str) -> tuple[int, str]:
    """Join with separate directories, since the host has already joined. Return the exit code and stderr."""
    directories = [f"--data-dir=/root/{name}", f"--config-dir=/root/{name}"]
    done = host.run([ORCHESTR8, "join", address, token, f"--name={name}", *directories, *options], check=False)
    return done.returncode, done.stderr


@pytest.mark.three_masters
def test_used_token_is_rejected(cluster: Cluster) -> None:
    address = f"{cluster.masters[0].ip}:{RPC_PORT}"
    token = cluster.cli("token", "create", "--quiet").strip()
    first, second = cluster.workers
    assert join(first, address, token, "spare")[0] == 0
    before = settled(cluster)
    for host, where in ((second, cluster.masters[1].ip), (first, cluster.masters[2].ip)):
        code, stderr = join(host, f"{where}:{RPC_PORT}", token, "intruder")
        assert code == 5 and "unknown or used token: create a new one with `orchestr8 token create`" in stderr
        assert host.run(["ls", "/root/intruder"], check=False).returncode != 0
    assert_unchanged(cluster, before)


@pytest.mark.three_masters
def test_expired_foreign_or_wrong_role_token_is_rejected(cluster: Cluster) -> None:
    host, address = cluster.workers[1], f"{cluster.masters[1].ip}:{RPC_PORT}"
    good = cluster.cli("token", "create", "--quiet").strip()
    old = join_tokens.new(random.SystemRandom(), join_tokens.parse(good).ca_sha256)
    kept = join_tokens.stored(old, role="worker", uses=1, expires=NOW - dt.timedelta(seconds=1))
    secrets = "/api/v1/namespaces/kube-system/secrets"
    cluster.api.request("POST", secrets, codec.to_builtins(kept))
    before = settled(cluster)
    foreign = good[:-64] + ca.spki_sha256(ca.create(NOW).certificate_pem)
    cases: list[tuple[str, tuple[str, ...], str]] = [
        (old.text(), (), "expired"),
        (good, ("--master",), "not for a master"),
        (foreign, (), "Nothing was sent"),
        ("o8.short", (), "token"),
    ]
    for token, options, why in cases:
        name = "m2" if options else "intruder"
        code, stderr = join(host, address, token, name, *options)
        assert code != 0 and why in stderr, f"{token} {options}: {code} {stderr}"
    assert_unchanged(cluster, before)
    for token in (good, old.text()):
        cluster.api.request("DELETE", f"{secrets}/{join_tokens.object_name(join_tokens.parse(token).id)}")


@pytest.mark.three_masters
def test_token_guessing_is_rate_limited_per_client(cluster: Cluster, stranger: Stranger) -> None:
    guesser, other = cluster.workers
    address = f"{cluster.masters[2].ip}:{RPC_PORT}"
    pinned = ca.spki_sha256(stranger.authority().certificate_pem)
    for _ in range(6):
        guess = join_tokens.new(random.SystemRandom(), pinned).text()
        code, stderr = join(guesser, address, guess, "guesser")
        assert code in (5, 6)
    assert code == 6 and "failed attempts in a minute" in stderr
    code, stderr = join(other, address, join_tokens.new(random.SystemRandom(), pinned).text(), "other")
    assert code == 5, "the limit also blocked another client"


# -- the API --------------------------------------------------------------------------------------------------------


def test_unauthenticated_requests_get_401(cluster: Cluster, stranger: Stranger) -> None:
    wrong: list[dict[str, str]] = [{}, {"authorization": "Bearer nonsense"}, {"authorization": "Basic YTpi"}]
    for headers in wrong:
        for request in (f"GET {CONFIG_MAPS}", f"POST {CONFIG_MAPS}", "GET /apis", "GET /metrics"):
            code, answer = stranger.ask(request, b"{}", None, **headers)
            assert (code, answer["reason"], answer["kind"]) == (401, "Unauthorized", "Status")


BODY_CASES: list[tuple[str, bytes, int, str]] = [
    ("deep", b'{"metadata":' + b"[" * 100_000, 400, "nested"),
    ("cut", b'{"metadata": {"name": "x"', 400, "JSON"),
    ("twice", b'{"metadata": {"name": "x", "name": "y"}}', 201, ""),
    ("not a number", b'{"data": NaN}', 400, "JSON"),
    ("no text", b'{"metadata": {"name": "\xff\xfe"}}', 400, ""),
    ("a list", b"[]", 400, ""),
    ("wrong type", b'{"metadata": {"name": ["x"]}}', 400, "metadata.name"),
    ("wrong kind", b'{"kind": "Secret", "metadata": {"name": "x"}}', 400, "kind"),
    ("bad name", b'{"metadata": {"name": "No Such Name"}}', 422, "metadata.name"),
    ("bad key", b'{"metadata": {"name": "x"}, "data": {"a/b": "c"}}', 422, "data"),
]


@pytest.mark.parametrize(("body", "code", "where"), [case[1:] for case in BODY_CASES], ids=[c[0] for c in BODY_CASES])
def test_invalid_body_is_rejected_with_the_error_location(
    cluster: Cluster, stranger: Stranger, body: bytes, code: int, where: str
) -> None:
    admin = stranger.issue_identity(certificates.admin(), stranger.authority(), NOW)
    status_code, answer = stranger.ask(f"POST {CONFIG_MAPS}?dryRun=All", body, admin, content_type="application/json")
    assert status_code == code, answer
    if code >= 400:
        assert answer["kind"] == "Status" and where in answer["message"]


def test_oversized_body_is_rejected_before_it_is_read(cluster: Cluster, stranger: Stranger) -> None:
    admin = stranger.issue_identity(certificates.admin(), stranger.authority(), NOW)
    long = b" " * (limits.HTTP_BODY_BYTES + 1)
    code, answer = stranger.ask(f"POST {CONFIG_MAPS}", long, admin, content_type="application/json")
    assert (code, answer["reason"]) == (413, "RequestEntityTooLarge")
    announced = str(2**40)
    code, _ = stranger.ask(f"POST {CONFIG_MAPS}", b"", admin, content_type="application/json", content_length=announced)
    assert code == 413
    pieces = (b"100000\r\n" + b" " * 0x100000 + b"\r\n") * 4
    code, _ = stranger.ask(
        f"POST {CONFIG_MAPS}", pieces, admin, content_type="application/json", transfer_encoding="chunked"
    )
    assert code == 413


def test_oversized_object_is_rejected(cluster: Cluster, stranger: Stranger) -> None:
    too_much = {"metadata": {"name": "large"}, "data": {"a": "x" * (1024 * 1024 + 1)}}
    with pytest.raises(Refused) as refused:
        cluster.api.request("POST", CONFIG_MAPS, too_much, timeout_seconds=20)
    assert refused.value.code in (413, 422)


def test_yaml_bomb_is_rejected(cluster: Cluster, stranger: Stranger) -> None:
    admin = stranger.issue_identity(certificates.admin(), stranger.authority(), NOW)
    bomb = b"a: &a [x,x,x,x,x,x,x,x]\nb: &b [*a,*a,*a,*a,*a,*a,*a,*a]\nc: [*b,*b,*b,*b,*b,*b,*b,*b]\n"
    for body in (bomb, b"[" * 1_000, b"%TAG ! " + b"x" * 100_000 + b"\n--- [" + b"!a 1," * 100_000):
        code, answer = stranger.ask(f"POST {CONFIG_MAPS}", body, admin, content_type="application/yaml")
        assert code in (400, 413) and answer["kind"] == "Status"


def test_malformed_requests_are_rejected(cluster: Cluster, stranger: Stranger) -> None:
    admin = stranger.issue_identity(certificates.admin(), stranger.authority(), NOW)
    cases: list[tuple[str, dict[str, str], int]] = [
        ("GET /no/such/path", {}, 404),
        ("GET /api/v1/namespaces/default/unheardof", {}, 404),
        ("BREW /api/v1/namespaces/default/configmaps", {}, 405),
        (f"POST {CONFIG_MAPS}", {"content_type": "text/plain"}, 415),
        (f"GET {CONFIG_MAPS}?limit=many", {}, 400),
        (f"GET {CONFIG_MAPS}?labelSelector=a%20b%20c", {}, 400),
        (f"GET {CONFIG_MAPS}?fieldSelector=no.such.field%3D1", {}, 400),
        (f"GET {CONFIG_MAPS}?continue=nonsense", {}, 400),
        (f"GET {CONFIG_MAPS}", {"x_long": "x" * (2 * limits.HTTP_HEADER_BYTES)}, 431),
    ]
    for request, headers, code in cases:
        status_code, answer = stranger.ask(request, b"", admin, **headers)
        assert (status_code, answer["kind"]) == (code, "Status"), f"{request}: {answer}"
    assert stranger.say(API_PORT, b"\0\1\2\r\n\r\n", admin).startswith(b"HTTP/1.1 400 ")


def test_an_unknown_field_is_named_by_its_path(cluster: Cluster, stranger: Stranger) -> None:
    port: dict[str, Any] = {"containerPort": "eighty"}
    pod = {"metadata": {"name": "x"}, "spec": {"containers": [{"name": "a", "image": "b", "ports": [port]}]}}
    with pytest.raises(Refused, match=r"spec\.containers\[0\]\.ports\[0\]\.containerPort") as refused:
        cluster.api.request("POST", "/api/v1/namespaces/default/pods", pod)
    assert refused.value.code in (400, 422)
    port.update(containerPort=80, colour="red")
    with pytest.raises(Refused, match=r"spec\.containers\[0\]\.ports\[0\]\.colour"):
        cluster.api.request("POST", "/api/v1/namespaces/default/pods?fieldValidation=Strict", pod)
