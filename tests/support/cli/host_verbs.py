"""Helpers for tests of host commands: a CLI runner, an initialised master and a join service."""

from __future__ import annotations

import threading
from contextlib import contextmanager

import pytest
import trio
from click.testing import CliRunner

from orchestr8.cli.main import main
from orchestr8.errors import Unavailable
from orchestr8.pki import files, join, tls_contexts
from orchestr8.pki.authorities import Authorities
from orchestr8.pki.certificate_service import CertificateService
from orchestr8.pki.join_tokens import BootstrapTokens
from orchestr8.pki.trust import Trust
from orchestr8.rpc.network import TlsNetwork
from orchestr8.rpc.server import serve
from orchestr8.util.clock import Clock
from orchestr8.util.names import system_name_generator
from tests.support.pki.identities import today


def run(*words, home="/nowhere", stdin=None):
    words = [str(word) for word in words]
    return CliRunner().invoke(main, words, input=stdin, env={"HOME": str(home)}, catch_exceptions=False)


def ok(*words, home="/nowhere"):
    result = run(*words, home=home)
    assert result.exit_code == 0, result.output
    return result


@pytest.fixture
def first(tmp_path):
    """Initialise a first master, and return its configuration file and the command's output."""
    file = tmp_path / "etc" / "master.toml"
    result = ok(
        *("master", "init", "--name", "m1", "--address", "127.0.0.1", "--member", "m2=127.0.0.2:7443"),
        *("--data-dir", tmp_path / "m1", "--config", file),
        home=tmp_path,
    )
    return file, result.stdout


class NoQuorum:
    async def read_barrier(self):
        raise Unavailable("no quorum yet")


class Founders(dict):
    def addresses(self):
        return dict(self)

    joined_addresses = addresses


@contextmanager
def certificate_service_of(directory, members, now=None):
    """Run a master's certificate service in a thread, without a quorum, and yield its address.

    ``now`` is the time at which the master's certificate is issued.
    """
    authority = files.load_authority(directory / "pki")
    identity = join.master_identity(directory / "pki", Authorities(authority), "m1", ["127.0.0.1"], now or today())
    tls = TlsNetwork(
        client=tls_contexts.rpc_client(identity.ca_pem, identity), server=tls_contexts.rpc_server(identity)
    )
    bootstrap = BootstrapTokens(directory / "bootstrap-tokens")
    desk = CertificateService(
        Trust(Authorities(authority)), Founders(members), NoQuorum(), Clock(), system_name_generator(), bootstrap
    )
    started = threading.Event()
    shared = {}

    async def body():
        async with trio.open_nursery() as nursery:
            shared["scope"] = nursery.cancel_scope
            shared["token"] = trio.lowlevel.current_trio_token()
            shared["address"] = await nursery.start(serve, tls, "127.0.0.1:0", desk.service())
            started.set()

    thread = threading.Thread(target=trio.run, args=(body,))
    thread.start()
    assert started.wait(60)
    try:
        yield shared["address"]
    finally:
        shared["token"].run_sync_soon(shared["scope"].cancel)
        thread.join()
