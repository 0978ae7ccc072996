"""Tests of HTTP/2 with curl, whose implementation is independent of h2. The tests with kubectl also use HTTP/2."""

from __future__ import annotations

import random

import trio

from orchestr8 import limits
from tests.support.apiserver.http2 import HOST, connected


async def test_curl_sends_and_receives_large_bodies_on_one_connection(tmp_path):
    body = random.Random(1).randbytes(limits.HTTP_BODY_BYTES)
    async with connected() as (routes, _):
        (tmp_path / "ca.crt").write_bytes(routes.ca_pem)
        command = ["curl", "-sS", "--noproxy", "*", "--cacert", "ca.crt", "--parallel", "--data-binary", "@-"]
        command += ["-w", "%{http_version}/%{num_connects} ", "-o", "#1", f"https://{HOST}:{routes.port}/[1-4]"]
        done = await trio.run_process(command, stdin=body, capture_stdout=True, cwd=tmp_path)
    assert sorted(done.stdout.split()) == [b"2/0", b"2/0", b"2/0", b"2/1"]
    assert all((tmp_path / name).read_bytes() == body for name in "1234")
