"""Tests that malformed numbers and durations in user input get the parser's own error, not a bare ValueError."""

import pytest

from orchestr8 import config
from orchestr8.api.cluster.dns_settings import parse_server
from orchestr8.api.machinery.durations import parse_seconds, split_duration
from orchestr8.api.pods.container import Container, SecurityContext
from orchestr8.api.pods.pod import Pod, PodSpec
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.transport.cluster import duration_seconds
from orchestr8.errors import BadRequest, ConfigError
from orchestr8.raft.membership.members import checked_address
from orchestr8.rpc.network import split_address
from orchestr8.worker.agent.pods import devices, probes, security_context

NOT_NUMBERS = pytest.mark.parametrize("number", ["²", "٥", "1" * 5000], ids=["superscript", "arabic", "long"])


@NOT_NUMBERS
def test_an_address_with_a_malformed_port_is_rejected(number):
    address = f"10.0.0.2:{number}"
    assert parse_server(address) is None
    with pytest.raises(BadRequest, match="write host:port"):
        checked_address(address)
    with pytest.raises(ConfigError, match="write host:port"):
        split_address(address)


@NOT_NUMBERS
@pytest.mark.parametrize("setting", ['[members]\nm1 = "10.0.0.1:{}"', '[network]\nnode_port_range = "1-{}"'])
def test_a_setting_with_a_malformed_port_is_rejected(tmp_path, setting, number):
    (tmp_path / "master.toml").write_text(f'[master]\nname = "m1"\n{setting.format(number)}\n')
    with pytest.raises(ConfigError, match=r"write (host:port|30000-32767)"):
        config.load_master(tmp_path / "master.toml", environ={})


@NOT_NUMBERS
def test_the_worker_rejects_malformed_shares_ports_and_users(number):
    container = Container(name="a", security_context=SecurityContext(run_as_non_root=True))
    with pytest.raises(ConfigError, match="must be followed by a number"):
        devices._parse_pattern("example.com/a", f"/dev/a={number}")
    with pytest.raises(probes.ProbeErrored, match="no port named"):
        probes.port_number(container, number)
    with pytest.raises(security_context.ConfigMissing, match="is not numeric"):
        security_context._user(Pod(spec=PodSpec()), container, number)


@pytest.mark.parametrize(
    ("text", "seconds"), [("", 0), ("90", 90), (".5m", 30), ("1m30", 90), ("1h30m", 5400), ("1.5d", 129_600)]
)
def test_option_durations_accept_days_and_bare_seconds(text, seconds):
    assert duration_seconds(text) == seconds


@pytest.mark.parametrize("text", ["1.2.3", "1.2.3s", ".", ".s", "²s", "s", "-1s", "1s\n"])
def test_a_malformed_option_duration_is_a_usage_error(text):
    with pytest.raises(Failure, match="is not a duration: write 90s") as caught:
        duration_seconds(text)
    assert caught.value.exit_code == 2


@pytest.mark.parametrize("text", ["+1s", "1us", "1ns", ".5s", "1234567890s"])
def test_settings_reject_signs_tiny_units_and_long_numbers(text):
    with pytest.raises(ValueError, match="is not a duration"):
        parse_seconds(text)


@pytest.mark.parametrize(("text", "meant"), [("1h30", "1h30m"), ("1d12", "1d12h"), ("1d2h.5", "1d2h.5m")])
def test_a_number_after_hours_or_days_needs_a_unit(text, meant):
    with pytest.raises(Failure, match=f"needs a unit, as in {meant}"):
        duration_seconds(text)
    assert split_duration(text) is None  # the parser of settings, Compose files and CEL
