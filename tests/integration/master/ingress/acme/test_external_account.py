"""Tests of external account binding against Debian's pebble on 127.0.0.1, with name validation disabled."""

from __future__ import annotations

import base64
import datetime as dt
import json
import os
import socket
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
import trio

from orchestr8.api.core.configuration import Secret
from orchestr8.api.core.events import Event
from orchestr8.master.ingress.acme.client import WebResponse, web_request
from orchestr8.master.ingress.acme.issuer import run_issuer
from orchestr8.pki import ca, certificates
from orchestr8.util.clock import Clock
from orchestr8.util.names import system_name_generator
from tests.cluster.api import until
from tests.support.ingress.acme.issuer import cluster_with, proxy_answer
from tests.support.ingress.classic.objects import NOW
from tests.support.ports import free_port

HOST = "127.0.0.1"
KEY = ca.base64url(b"\xfb\xff" * 16)


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


@pytest.fixture(scope="module")
def pebble(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    """Start pebble and yield the ACME settings that point to it."""
    directory, now, key = tmp_path_factory.mktemp("pebble"), dt.datetime.now(dt.UTC), ca.new_key()
    authority = ca.create(now)
    (directory / "crt").write_bytes(
        certificates.issue(authority, key.public_key(), certificates.master("ca", [HOST]), now)
    )
    (directory / "key").write_bytes(ca.key_to_pem(key))
    port = free_port(HOST)
    settings = {"listenAddress": f"{HOST}:{port}", "certificate": "crt", "privateKey": "key"}
    accounts = {"externalAccountBindingRequired": True, "externalAccountMACKeys": {"customer": KEY}}
    (directory / "json").write_text(json.dumps({"pebble": {**settings, **accounts}}))
    environment = {**os.environ, "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_VA_ALWAYS_VALID": "1", "PEBBLE_WFE_NONCEREJECT": "0"}
    command = ["pebble", "-config", "json", "-dnsserver", f"{HOST}:1"]
    with subprocess.Popen(command, cwd=directory, env=environment, stdout=subprocess.DEVNULL) as process:
        try:
            until("pebble listens", lambda: _listens(port), holds=bool)
            yield {"directory": f"https://{HOST}:{port}/dir", "caBundle": authority.certificate_pem.decode()}
        finally:
            process.kill()


async def _no_addresses(host: str) -> list[str]:
    return []


@pytest.mark.parametrize(
    ("secret_name", "key", "reason", "message_part"),
    [
        ("eab", KEY, "CertificateObtained", "for h.com"),
        ("eab", KEY[::-1], "CertificateFailed", "verification error"),
        ("eab", "a", "CertificateFailed", "must be base64url"),
        ("absent", KEY, "CertificateFailed", "secret kube-system/absent does not exist"),
        ("", KEY, "CertificateFailed", "set ingress.acme.externalAccountBinding"),
    ],
    ids=["right key", "wrong key", "no key", "no secret", "no binding"],
)
async def test_certificate_requires_the_correct_external_account_key(
    pebble: dict[str, str], nursery: trio.Nursery, secret_name: str, key: str, reason: str, message_part: str
) -> None:
    binding = {"externalAccountBinding": {"keyId": "customer", "secretName": secret_name}} if secret_name else {}
    data = {"secret": base64.b64encode(f"{key}\n".encode()).decode()}
    secret = {"kind": "Secret", "metadata": {"name": "eab", "namespace": "kube-system"}, "data": data}
    store = cluster_with({**pebble, **binding}, secret)

    async def web(method: str, url: str, *more: Any, **how: Any) -> WebResponse:
        return proxy_answer(store, url) if url.startswith("http:") else await web_request(method, url, *more, **how)

    with trio.fail_after(60):
        async with store.watch(store.revision) as changes:
            clock = Clock(NOW.timestamp() - trio.current_time())
            nursery.start_soon(run_issuer, store, store, clock, system_name_generator(), web, _no_addresses)
            async for _ in changes:
                if events := store.view().list(Event):
                    break
    assert events[0].reason == reason and message_part in events[0].message
    assert (store.view().get(Secret, "shop", "t") is not None) == (reason == "CertificateObtained")
