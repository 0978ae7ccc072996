"""Tests of common beginner mistakes: each gets a short error with the right next step, and changes nothing."""

import datetime as dt
import os
import random
import socket
from contextlib import contextmanager

import pytest
import trio

from orchestr8.errors import ConfigError
from orchestr8.pki import ca, certificates, files
from orchestr8.pki.join_tokens import BootstrapTokens
from orchestr8.rpc.network import listen
from orchestr8.worker import requirements
from tests.support.cli import api_server
from tests.support.cli.host_verbs import certificate_service_of, first, run
from tests.support.kubeconfigs import render_kubeconfig
from tests.support.pki.identities import identity, today
from tests.support.ports import free_port

__all__ = ["first"]
DAY = dt.timedelta(days=1)
TOKEN = f"o8.abcdef.{'a' * 26}.{'0' * 64}"


@contextmanager
def as_nobody():
    """Run as the user nobody. Any module imported meanwhile must be readable by that user."""
    before = os.geteuid(), os.getegid()
    if before[0] == 0:
        os.setegid(65534)
        os.seteuid(65534)
    try:
        yield
    finally:
        os.seteuid(before[0])
        os.setegid(before[1])


def joined(address, token, tmp_path, *more, stdin=None):
    places = ("--data-dir", tmp_path / "m2", "--config-dir", tmp_path / "etc2", "--own-address", "127.0.0.2")
    return run("join", address, *([token] if token else []), *places, *more, stdin=stdin)


def test_port_in_use_error_shows_how_to_find_the_process():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(
            ConfigError, match=rf"another program is listening on port {port}: `ss -ltnp 'sport = :{port}'`"
        ):
            trio.run(listen, "127.0.0.1", port)
    with pytest.raises(
        ConfigError, match=r"cannot listen on 192.0.2.1:0: Cannot assign .*; check the setting master.listen"
    ):
        trio.run(listen, "192.0.2.1", 0)


@pytest.mark.parametrize("verb", ["up", "worker"])
def test_commands_that_need_root_suggest_sudo(verb):
    run(verb, "--help")
    with as_nobody():
        result = run(verb)
    assert (result.exit_code, f"next:  sudo orchestr8 {verb}" in result.stderr) == (5, True)


def test_unwritable_directory_is_reported_up_front(first, tmp_path):
    # imports its modules
    run("join", "127.0.0.1", "o8.x", "--data-dir", tmp_path / "w", "--config-dir", tmp_path / "w")
    tmp_path.chmod(0o700)
    with as_nobody():
        joining = joined("127.0.0.1", TOKEN, tmp_path)
        making = run(
            "master", "init", "--address", "127.0.0.1", "--data-dir", "/tmp/o8-none", "--config", tmp_path / "x"
        )
    for result in (joining, making):
        assert (result.exit_code, "run it as root" in result.stderr) == (5, True), result.stderr


def test_expired_token_error_says_how_to_create_a_new_one(first, tmp_path):
    authority = files.load_authority(tmp_path / "m1" / "pki")
    token = BootstrapTokens(tmp_path / "m1" / "bootstrap-tokens").create(
        "m2", source=random.SystemRandom(), ca_sha256=ca.spki_sha256(authority.certificate_pem), now=today() - DAY
    )
    with certificate_service_of(tmp_path / "m1", {"m1": "127.0.0.1:7443", "m2": "127.0.0.2:7443"}) as address:
        result = joined(address, token.text(), tmp_path, "--master", "--name", "m2")
    assert result.exit_code == 5
    assert result.stderr == "error: this token has expired: create a new one on the first master\n"


def test_wrong_join_address_error_says_what_to_check(tmp_path):
    port = free_port()
    result = joined(f"127.0.0.1:{port}", TOKEN, tmp_path)
    assert result.exit_code == 6
    assert result.stderr.startswith(
        f"error: cannot reach 127.0.0.1:{port}: Connection refused\nnext:  check the masters'"
    )
    assert "expected the master's HOST:PORT" in joined("https://127.0.0.1:6443", TOKEN, tmp_path).stderr


def test_joining_at_the_api_port_names_the_rpc_port(api, tmp_path):
    with api_server.serving(api) as url:
        result = joined(url.removeprefix("https://"), TOKEN, tmp_path)
    assert "is not the RPC port of a master: the RPC port is 7443, and 6443 is the API port" in result.stderr


def test_missing_kubeconfig_error_names_the_path(tmp_path):
    result = run("get", "pods", "--kubeconfig", tmp_path / "none")
    assert (result.exit_code, f"no kubeconfig found at {tmp_path}/none: " in result.stderr) == (2, True)


def shows_current_date(error, started):
    """Return whether the error has this host's date. Midnight may have passed since the test ``started``."""
    return any(f"this host's clock says {moment:%Y-%m-%d}" in error for moment in (started, today()))


def test_clock_skew_error_shows_both_times(api, tmp_path, monkeypatch):
    """Date the master and its CA tomorrow, because a test cannot change this host's clock."""
    started = today()
    tomorrow = started + DAY
    files.save_authority(tmp_path / "m1" / "pki", authority := ca.create(tomorrow))
    token = BootstrapTokens(tmp_path / "m1" / "bootstrap-tokens").create(
        "m2", source=random.SystemRandom(), ca_sha256=ca.spki_sha256(authority.certificate_pem), now=today()
    )
    with certificate_service_of(tmp_path / "m1", {"m1": "127.0.0.1:7443"}, now=tomorrow) as address:
        joining = joined(address, token.text(), tmp_path, "--master", "--name", "m2")
    monkeypatch.setattr(api_server, "MASTER", identity(authority, certificates.master("m1", ["127.0.0.1"]), tomorrow))
    with api_server.serving(api) as url:
        (tmp_path / "k").write_text(render_kubeconfig(authority, certificates.admin(), [url], today()))
        asking = run("get", "pods", "--kubeconfig", tmp_path / "k")
    for result in (joining, asking):
        assert result.exit_code == 5
        assert shows_current_date(result.stderr, started)
        assert f"not valid before {tomorrow - ca.BACKDATED:%Y-%m-%d}" in result.stderr
        assert "`timedatectl`" in result.stderr and "next:" not in result.stderr


def test_expired_kubeconfig_error_shows_the_expiry(api, tmp_path):
    with api_server.serving(api) as url:
        old = render_kubeconfig(api_server.AUTHORITY, certificates.admin(), [url], today() - 400 * DAY)
        (tmp_path / "k").write_text(old)
        result = run("get", "pods", "--kubeconfig", tmp_path / "k")
    assert result.exit_code == 5
    assert "rejected this kubeconfig's certificate, which is valid until" in result.stderr
    assert "get a new kubeconfig" in result.stderr


def test_master_reports_a_not_yet_valid_ca_at_startup(tmp_path):
    started = today()
    files.save_authority(tmp_path / "pki", ca.create(started + DAY))
    result = run("master", "--name", "m1", "--data-dir", tmp_path)
    assert result.exit_code == 2
    assert shows_current_date(result.stderr, started)
    assert f"the cluster's CA is only valid from {started + DAY - ca.BACKDATED:%Y-%m-%d}" in result.stderr


def test_a_token_comes_from_a_file_or_standard_input(first, tmp_path):
    _, output = first
    token = next(word for word in output.split() if word.startswith("o8."))
    (tmp_path / "token").write_text(token + "\r\n", encoding="utf-16")
    members = {"m1": "127.0.0.1:7443", "m2": "127.0.0.2:7443"}
    words = ("--master", "--name", "m2", "--force")
    with certificate_service_of(tmp_path / "m1", members) as address:
        assert joined(address, "", tmp_path, *words, "--token-file", tmp_path / "token").exit_code == 0
        for again in ({"stdin": token}, {"stdin": f"{token}\n", "more": ("--token-file", "-")}):
            result = joined(address, "", tmp_path, *words, *again.get("more", ()), stdin=again["stdin"])
            assert "no quorum yet" in result.stderr, "a used token must be looked up in the store"
    assert (
        "either as TOKEN or with --token-file"
        in joined("m1", token, tmp_path, "--token-file", tmp_path / "token").stderr
    )


# -- worker host requirements ----------------------------------------------------------------------------------------


@pytest.fixture
def podman(tmp_path, monkeypatch):
    """Return a function that puts a fake Podman of a given version on PATH."""

    def put(version):
        monkeypatch.setenv("PATH", str(tmp_path))
        if version:
            (tmp_path / "podman").write_text(f"#!/bin/sh\necho podman version {version}\n")
            (tmp_path / "podman").chmod(0o755)

    return put


@pytest.fixture
def cgroups(tmp_path):
    (tmp_path / "cgroup.controllers").write_text("cpuset cpu io memory hugetlb pids rdma misc\n")
    return tmp_path


def test_missing_or_old_podman_error_says_what_to_install(podman, cgroups):
    podman(None)
    with pytest.raises(ConfigError, match=r"Podman is not installed. Next.*: apt install .*podman"):
        requirements.check(cgroups=cgroups)
    requirements.check(own_podman=False, cgroups=cgroups)
    podman("3.4.4")
    with pytest.raises(ConfigError, match=r"Podman 3\.4\.4 is too old: 4\.3 or newer is required"):
        requirements.check(own_podman=False, cgroups=cgroups)
    for good in ("4.3.1", "5.4.2", "10.0.0-dev"):
        podman(good)
        requirements.check(cgroups=cgroups)


def test_all_required_cgroup_controllers_must_be_present(tmp_path, cgroups):
    requirements.check(cgroups=cgroups)
    (cgroups / "cgroup.controllers").write_text("cpuset cpu io pids\n")  # the default on a Raspberry Pi
    with pytest.raises(ConfigError, match=r"no cgroup controller for memory.*cgroup_enable=memory"):
        requirements.check(cgroups=cgroups)
    (cgroups / "cgroup.controllers").unlink()
    for name in ("cpu", "cpuacct", "devices", "freezer", "memory"):
        (tmp_path / name).mkdir()
    with pytest.raises(ConfigError, match="no cgroup controller for pids,"):
        requirements.check(cgroups=tmp_path)
    (tmp_path / "pids").mkdir()
    requirements.check(cgroups=tmp_path)
    (tmp_path / "unified").mkdir()
    (tmp_path / "unified" / "cgroup.controllers").write_text("hugetlb\n")
    with pytest.raises(ConfigError, match=r"v1 but has hugetlb in cgroup v2, and crun cannot start containers"):
        requirements.check(cgroups=tmp_path)


# -- messages --------------------------------------------------------------------------------------------------------


def test_name_in_place_of_a_kind_gets_a_one_line_error(cli):
    result = cli("get web")
    assert result.stderr == "error: unknown kind 'web': the kind comes first, as in `get pod NAME`\n"


def test_not_found_error_suggests_the_list_command(cli, api):
    api.canned[("GET", "/api/v1/nodes/w9")] = (404, api_server.status(404, "NotFound", 'nodes "w9" not found'))
    assert (
        cli("get node w9").stderr
        == 'error: nodes "w9" not found\nnext:  list the existing objects: orchestr8 get nodes -A\n'
    )


def test_deleting_a_missing_token_names_the_token_not_its_secret(cli):
    assert cli("token delete abcdef").stderr.startswith("error: token abcdef does not exist or was used up")


def test_token_output_shows_uses_and_expiry(cli):
    started = today()
    assert (
        "on up to 3 new hosts. It is valid for 90 minutes."
        in cli("token create --address m1 --uses 3 --ttl 90m").stderr
    )
    listed = cli.ok("token list")
    assert any(f"{moment + dt.timedelta(minutes=90):%Y-%m-%d %H:}" in listed for moment in (started, today()))
