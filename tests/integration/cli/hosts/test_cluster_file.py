"""Tests of parsing hosts from the command line and cluster.toml, and of passing them safely to ssh."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from orchestr8.cli.hosts.remote import cluster_file, ssh
from orchestr8.cli.hosts.remote.cluster_file import Login, SshSection, WantedHost
from orchestr8.errors import ConfigError
from tests import ROOT

PAGE = ROOT / "docs" / "guide" / "install.md"


def hosts_of(tmp_path, text, encoding="utf-8"):
    (tmp_path / "cluster.toml").write_bytes(text.encode(encoding))
    return cluster_file.wanted_hosts(cluster_file.read(tmp_path / "cluster.toml"))


@pytest.mark.parametrize(("encoding", "line_end"), [("utf-8", "\n"), ("utf-8-sig", "\r\n"), ("utf-16", "\r\n")])
def test_documented_example_parses_in_any_encoding(tmp_path, encoding, line_end):
    (text,) = re.findall(r"```toml\n(.*?)```", PAGE.read_text(), re.DOTALL)
    assert hosts_of(tmp_path, text.replace("\n", line_end), encoding) == [
        WantedHost(Login("m1", "root"), ("master",), "first", "10.0.0.1"),
        WantedHost(Login("m2", "root"), ("master",)),
        WantedHost(Login("m3", "root"), ("master", "worker")),
        WantedHost(Login("w1", "root"), ("worker",)),
        WantedHost(Login("w2.example.com", "admin", 2222), ("worker",)),
    ]
    settings = cluster_file.read(tmp_path / "cluster.toml").ssh
    assert (settings.key, settings.config) == (f"{Path.home()}/.ssh/id_ed25519", f"{tmp_path}/ssh_config")


@pytest.mark.parametrize(
    ("text", "remedy"),
    [
        ('master = ["m1"]', "did you mean masters"),
        ('Masters = ["m1"]', "did you mean masters"),
        ('masters = "m1,m2"', r"\$.masters`; for example"),
        ('masters = ["m1", "m1"]', "m1 is listed twice among the masters"),
        ('masters = ["m1"]\n[hosts.m2]\nname = "a"', r"\[hosts.m2\] must match exactly one entry"),
        ('masters = ["m1"]\n[hosts.m1]\nadress = "a"', "did you mean address"),
        ('masters = ["m1"]\n[hosts.m1]\naddress = "m1.lan"', "hosts.m1.address is 'm1.lan'"),
        ('masters = ["m1"]\n[hosts.m1]\nname = "a b"', "hosts.m1.name is 'a b'"),
        ('masters = ["m1"]\n[ssh]\nuser = "-oX=y"', "is not a valid SSH user name"),
    ],
)
def test_config_errors_suggest_a_fix(tmp_path, text, remedy):
    with pytest.raises(ConfigError, match=remedy):
        hosts_of(tmp_path, text)


@pytest.mark.parametrize("text", ["m1", "a.b-c@m1.lan:2222", "10.0.0.1", "root@[fd00::1]:22"])
def test_login_round_trips(text):
    assert str(cluster_file.parse_login(text)) == text


@pytest.mark.parametrize(
    "text", ["-oProxyCommand=x", "-l@m1", "a@-m1", "m1;id", "$(id)", "m 1", "m1\nm2", "m1:0", "", "::1"]
)
def test_host_that_looks_like_an_option_or_shell_code_is_rejected(text):
    with pytest.raises(ConfigError, match="is not a valid host"):
        cluster_file.parse_login(text)


def test_arguments_are_quoted_for_the_login_shell(tmp_path, monkeypatch):
    """The remote side passes the last argument of ssh to a shell."""
    monkeypatch.setattr(ssh.shutil, "which", lambda name: name)
    odd = ["a b", "$(touch x)", "'; touch x; '", "-n", "", "*", "ä\\\n"]
    command = ssh.Ssh(SshSection(), tmp_path).command(Login("m1", "jo", 2222), 'printf "<%s>" "$@"', odd)
    assert command[-7:-1] == ["-l", "jo", "-p", "2222", "--", "m1"]
    done = subprocess.run(["sh", "-c", command[-1]], cwd=tmp_path, capture_output=True, text=True, check=True)
    assert done.stdout == "".join(f"<{each}>" for each in odd)
    assert list(tmp_path.iterdir()) == []


def test_loopback_with_a_custom_port_is_not_treated_as_this_host():
    assert ssh.is_this_host(Login("127.0.0.1"))
    assert not ssh.is_this_host(Login("127.0.0.1", port=2222))
