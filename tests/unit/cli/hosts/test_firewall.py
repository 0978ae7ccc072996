"""Tests of which ports are opened, and of the consent to it. tests/vm runs the real ufw and firewalld."""

from __future__ import annotations

import io
from pathlib import Path
from xml.etree import ElementTree

import pytest

from orchestr8 import config
from orchestr8.cli.hosts.firewall import firewalld, ports, ufw
from orchestr8.cli.hosts.firewall.services import INGRESS, MASTER, WORKER, needed_services
from orchestr8.config import MasterSection, WorkerSection
from orchestr8.doctor import firewall

BOTH = needed_services(MasterSection(), WorkerSection(), ())


class Input(io.StringIO):
    def __init__(self, typed: str | None) -> None:
        super().__init__(typed or "y\n")
        self.is_terminal = typed is not None

    def isatty(self) -> bool:
        return self.is_terminal


@pytest.fixture
def rules(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[str]:
    """The rules of an active ufw."""
    added = ["80/tcp"]

    def call(_program: str, *words: str) -> str:
        if words[0] == "allow":
            added.append(words[1])
        elif words[0] == "delete":
            added.remove(words[2])
        return "".join(f"ufw allow {each}\n" for each in added)

    monkeypatch.setattr(ufw, "call", call)
    monkeypatch.setattr(ufw, "DIRECTORY", tmp_path)
    monkeypatch.setattr(ufw, "_PROGRAM", "/bin/sh")
    monkeypatch.setattr(firewalld, "DIRECTORY", tmp_path)
    monkeypatch.setattr(ports, "active_firewall", lambda: "ufw")
    monkeypatch.setattr(ports, "is_firewalld_down", lambda: False)
    monkeypatch.setattr(ports, "require_root", lambda _: None)
    monkeypatch.setattr(config, "load_master", config.MasterSettings)
    return added


@pytest.mark.parametrize(
    ("consent", "typed", "is_opened", "warns"),
    [
        (True, None, True, False),
        (None, "y\n", True, False),
        (None, "\n", False, True),
        (None, None, False, True),
        (False, "y\n", False, False),
    ],
)
def test_ports_are_opened_only_with_consent(
    rules: list[str],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    consent: bool | None,
    typed: str | None,
    is_opened: bool,
    warns: bool,
) -> None:
    monkeypatch.setattr("sys.stdin", Input(typed))
    assert ports.offer_to_open(["master"], "", consent=consent) == is_opened
    assert rules == ["80/tcp", *[MASTER] * is_opened]
    assert ("orchestr8 network open-ports --role master" in capsys.readouterr().err) == warns


@pytest.mark.parametrize(
    ("is_enabled", "consent", "warns"),
    [(True, True, True), (True, None, True), (True, False, False), (False, True, False)],
)
def test_firewalld_that_failed_to_start_is_reported(
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    is_enabled: bool,
    consent: bool | None,
    warns: bool,
) -> None:
    (tmp_path / "systemctl").write_text(f'#!/bin/sh\ntest "$1 {is_enabled}" = "is-enabled True"')
    (tmp_path / "systemctl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(firewall, "SYSTEMD_DIR", tmp_path)
    monkeypatch.setattr(firewall, "_UFW_SETTINGS", tmp_path / "missing")
    assert not ports.offer_to_open(["worker"], "", consent=consent)
    printed = capsys.readouterr().err
    assert ("firewalld is enabled but not running" in printed and "open-ports --role worker" in printed) == warns


def test_opening_is_idempotent_and_closing_keeps_other_rules(rules: list[str], tmp_path: Path) -> None:
    assert [ports.offer_to_open(["master"], "", consent=True) for _ in range(2)] == [True, False]
    assert "\nports=6443/tcp|7443/tcp\n" in (tmp_path / MASTER).read_text()
    ports.close_ports()
    assert rules == ["80/tcp"] and not (tmp_path / MASTER).exists()


def test_only_the_ports_that_a_role_uses_are_opened() -> None:
    assert {each.name: each.ports for each in BOTH} == {
        MASTER: ((6443, "tcp"), (7443, "tcp")),
        WORKER: ((51820, "udp"), (51821, "udp"), (10250, "tcp")),
        INGRESS: ((80, "tcp"), (443, "tcp")),
    }
    (worker,) = needed_services(None, WorkerSection(kubelet_port=0), ports_in_use=[80])
    assert worker.ports == ((51820, "udp"), (51821, "udp"))


def test_firewalld_forwards_only_on_workers_and_keeps_the_hosts_other_ports_closed_to_pods() -> None:
    assert list(firewalld.files(BOTH[:1], set())) == ["services/orchestr8-master.xml"]
    promoted = {name: ElementTree.fromstring(text) for name, text in firewalld.files(BOTH[:1], {WORKER}).items()}
    zone = promoted["zones/orchestr8.xml"]
    assert "target" not in zone.attrib
    assert [each.get("name") for each in zone.findall("service")] == [MASTER, WORKER]
    assert [each.tag for each in promoted.values()] == ["service", "zone", "policy", "policy"]


def test_the_zone_of_a_link_is_found() -> None:
    active = "internal\n  interfaces: eth1 eth10\n  sources: 10.0.0.0/8\npublic (default)\n  interfaces: eth0\n"
    assert [firewalld.zone_of(link, active) for link in ("eth0", "eth10", "eth2")] == ["public", "internal", ""]
