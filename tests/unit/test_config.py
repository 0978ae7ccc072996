"""Tests of settings: precedence, and errors that name the source, the key and the fix."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from orchestr8.config import load_master, load_worker, systemd_environment
from orchestr8.errors import ConfigError


def write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def test_precedence_is_file_drop_in_environment_flags(tmp_path: Path) -> None:
    file = write(
        tmp_path / "master.toml", '[master]\nname = "m1"\napi_port = 1\nrpc_port = 1\n[log]\nlevel = "debug"\n'
    )
    write(tmp_path / "master.d/10-port.toml", "[master]\napi_port = 2\nrpc_port = 2\n")
    settings = load_master(
        file, environ={"ORCHESTR8_MASTER_API_PORT": "3", "ORCHESTR8_MASTER_RPC_PORT": "3"}, flags={"master.api_port": 4}
    )
    assert (settings.master.api_port, settings.master.rpc_port, settings.log.level) == (4, 3, "debug")


def test_flags_that_were_not_given_change_nothing(tmp_path: Path) -> None:
    file = write(tmp_path / "worker.toml", '[worker]\nname = "w1"\nmax_pods = 7\n')
    assert load_worker(file, environ={}, flags={"worker.max_pods": None}).worker.max_pods == 7


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_files_are_read_in_any_encoding_and_line_ending(tmp_path: Path, encoding: str, line_end: str) -> None:
    texts = {
        "master.toml": '[master]\nname = "m1"\n',
        "master.d/10-log.toml": '[log]\nlevel = "debug"\n',
        "worker.toml": '[worker]\nname = "w1"\nlabels = {ort = "Köln"}\n',
    }
    for name, text in texts.items():
        write(tmp_path / name, "").write_bytes(text.replace("\n", line_end).encode(encoding))
    master = load_master(tmp_path / "master.toml", environ={})
    assert (master.master.name, master.log.level) == ("m1", "debug")
    assert load_worker(tmp_path / "worker.toml", environ={}).worker.labels == {"ort": "Köln"}


def test_quoted_numbers_and_capitalized_choices_are_accepted(tmp_path: Path) -> None:
    file = write(tmp_path / "master.toml", "")
    plain, typed = (
        '"m1"\napi_port = 7\naudit = "off"\n[log]\nlevel = "info"',
        '"m1"\napi_port = "7"\naudit = "OFF"\n[log]\nlevel = "Info"',
    )
    read = []
    for text in (plain, typed):
        file.write_text(f"[master]\nname = {text}\n")
        read.append(load_master(file, environ={}))
    assert read[0] == read[1]


def test_latin1_file_error_suggests_utf_8(tmp_path: Path) -> None:
    file = write(tmp_path / "worker.toml", "")
    file.write_bytes('[worker]\nname = "köln"\n'.encode("latin1"))
    with pytest.raises(ConfigError, match=r"worker\.toml: line 2 is not valid UTF-8 .* save it as UTF-8"):
        load_worker(file, environ={})


def test_a_list_in_the_environment_is_json() -> None:
    settings = load_worker(environ={"ORCHESTR8_WORKER_NAME": "w1", "ORCHESTR8_WORKER_MASTERS": '["a:1", "b:2"]'})
    assert settings.worker.masters == ("a:1", "b:2")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('[master]\nname = "m1"\napi_prot = 1\n', r"master.toml:3: unknown key master.api_prot; did you mean api_port"),
        ('[mastr]\nname = "m1"\n', r"master.toml:1: unknown section \[mastr\]; did you mean master"),
        ('[master]\nname = "m1"\napi_port = "x"\n', r"master.toml: master.api_port: Expected `int`"),
        ('[master]\nname = "M 1"\n', "master.name is 'M 1'"),
        ('[master]\nname = ""\n', "master.name is ''"),
        ('[master]\nname = "m1"\naddress = "here"\n', "master.address is 'here'"),
        ('[master]\nname = "m9"\n[members]\nm1 = "10.0.0.1:7443"\n', "m9.*does not list"),
        ('[master]\nname = "m1"\n[members]\nm1 = "10.0.0.1"\n', "members.m1.*host:port"),
        ('[master]\nname = "m1"\n[network]\nservice_cidr = "10.70.4.0/24"\n', "overlap"),
        ('[master]\nname = "m1"\n[network]\ncluster_cidr = "10.70.0.0/28"\n', "too small"),
        ('[master]\nname = "m1"\n[network]\nnode_port_range = "5"\n', "node_port_range"),
        ('[master]\nname = "m1"\n[log]\nlevel = "loud"\n', "log.level is 'loud'"),
        ("[master\n", "not valid TOML"),
        ("```toml\n[master]\n```\n", "master.toml:1: ``` is a Markdown code fence"),
        ('[master]\nname =\u00a0"m1"\n', "master.toml:2: a non-breaking or other special space"),
        ("[master]\nname = “m1”\n", "master.toml:2: curly quotation marks"),
        ('master = "m1"\n', "must be a section"),
    ],
)
def test_invalid_setting_error_names_the_key(tmp_path: Path, text: str, message: str) -> None:
    file = write(tmp_path / "master.toml", text)
    with pytest.raises(ConfigError, match=message):
        load_master(file, environ={})


def test_name_defaults_to_the_hostname(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("socket.gethostname", lambda: "Node7.example.org")
    assert load_master(environ={}).master.name == load_worker(environ={}).worker.name == "node7"


def test_a_bad_number_in_the_environment_names_its_key() -> None:
    with pytest.raises(ConfigError, match=r"environment, master\.api_port"):
        load_master(environ={"ORCHESTR8_MASTER_NAME": "m1", "ORCHESTR8_MASTER_API_PORT": "many"})


def test_a_named_file_must_exist(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="no such file"):
        load_master(tmp_path / "absent.toml", environ={})


def test_watchdog_of_another_process_is_ignored() -> None:
    assert systemd_environment({"WATCHDOG_USEC": "20000000"}).watchdog_seconds == 20.0
    assert systemd_environment({"WATCHDOG_USEC": "20000000", "WATCHDOG_PID": "1"}).watchdog_seconds == 0.0


def test_sockets_passed_by_systemd_are_mapped_by_name() -> None:
    environment = {"LISTEN_PID": str(os.getpid()), "LISTEN_FDS": "2", "LISTEN_FDNAMES": "dns-udp:dns-tcp"}
    assert systemd_environment(environment).sockets == {"dns-udp": 3, "dns-tcp": 4}
    assert systemd_environment({**environment, "LISTEN_PID": "1"}).sockets == {}
    assert systemd_environment({}).sockets == {}


def test_address_written_by_an_older_join_is_not_a_user_setting(
    tmp_path: Path,
) -> None:
    joined = (
        '# Written by `orchestr8 join`.\n[worker]\nname = "w1"\nmasters = ["10.0.0.1:7443"]\naddress = "10.0.0.5"\n'
    )
    write(tmp_path / "worker.d/10-join.toml", joined)
    worker = load_worker(write(tmp_path / "worker.toml", ""), environ={}).worker
    assert (worker.address, worker.joined_address) == ("", "10.0.0.5")
    write(tmp_path / "worker.toml", '[worker]\naddress = "10.0.0.6"\n')
    assert load_worker(tmp_path / "worker.toml", environ={}).worker.address == "10.0.0.6"
