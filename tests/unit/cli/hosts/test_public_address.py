"""Tests of --public-address, and of the addresses that a host uses when it joins across the internet."""

from __future__ import annotations

import click
import pytest
from click.testing import CliRunner

from orchestr8 import config
from orchestr8.cli.hosts.setup.init import init
from orchestr8.cli.hosts.setup.public_address import check_master_is_reachable, reachable_masters
from orchestr8.errors import ConfigError


@pytest.mark.parametrize("text", ["example.org", "203.0.113.7:51820", "0.0.0.0", "127.0.0.1", "2001:db8::1%eth0"])
def test_an_invalid_public_address_changes_nothing(tmp_path, text):
    places = [f"--{name}={tmp_path / name}" for name in ("config", "data-dir", "kubeconfig")]
    done = CliRunner().invoke(init, [*places, f"--public-address={text}"])
    assert (done.exit_code, "is not an IP address" in done.stderr, list(tmp_path.iterdir())) == (2, True, [])
    file = tmp_path / "worker.toml"
    file.write_text(f'[worker]\npublic_address = "{text}"\n')
    with pytest.raises(ConfigError, match=r"worker\.public_address is"):
        config.load_worker(file)


def test_a_master_cannot_join_from_behind_nat():
    check_master_is_reachable("192.168.1.10", "10.0.0.1")
    check_master_is_reachable("203.0.113.8", "203.0.113.7")
    with pytest.raises(click.UsageError, match="join as a worker, or specify --public-address"):
        check_master_is_reachable("192.168.1.10", "203.0.113.7")


def test_a_worker_keeps_the_public_address_of_masters_that_report_private_ones():
    private, public, used = ("10.0.0.1:7443",), ("203.0.113.8:7443",), "example.org:7443"
    assert reachable_masters(private, used, "203.0.113.7") == (used, *private)
    assert reachable_masters(private, used, "10.0.0.9") == private
    assert reachable_masters(public, used, "203.0.113.7") == public
