"""Tests that login links are printed only on request or to a terminal."""

import threading

import pytest

from orchestr8.cli.hosts import daemons
from orchestr8.cli.main import main
from orchestr8.pki.kubeconfig_file import MergedKubeconfig
from tests.support.cli import api_server
from tests.support.cli.fixtures import write_kubeconfig
from tests.support.cli.terminal import on_screen, terminal


class WithLinks(api_server.ApiServer):
    link = (200, {"code": "CODE"})

    def answer(self, method, target, *rest):
        return self.link if target == "/orchestr8/v1/session/link" else super().answer(method, target, *rest)


@pytest.fixture
def api():
    return WithLinks()


def test_link_opens_the_object_at_an_externally_reachable_address(cli):
    server, _, page = cli.ok("dashboard").partition("/ui/")
    assert page == "#/?login=CODE\n"
    write_kubeconfig(cli.kubeconfig, [server, "https://127.0.0.2:6443"])
    link = cli.ok("dashboard deploy/web -n shop")
    assert link == "https://127.0.0.2:6443/ui/#/workloads/shop/deployment/web?login=CODE\n"
    assert "specify at most one object" in cli("dashboard pods").stderr
    assert "login=" not in cli.ok("run web --image=nginx")


def test_page_link_uses_the_masters_address_instead_of_localhost(cli, monkeypatch):
    write_kubeconfig(cli.kubeconfig, [cli.ok("dashboard").partition("/ui/")[0], "https://127.0.0.2:6443"])
    monkeypatch.setenv("HOME", str(cli.home))
    command = ["create", "namespace", "shop", f"--kubeconfig={cli.kubeconfig}"]
    rows = on_screen(lambda: main(command, "orchestr8", standalone_mode=False), monkeypatch)
    assert rows[-1].startswith("In the dashboard: https://127.0.0.2:6443/ui/")


def test_up_prints_a_link_to_a_terminal_and_the_command_to_a_log(cli, monkeypatch, capsys):
    monkeypatch.setenv("HOME", str(cli.home))
    added = MergedKubeconfig(cli.kubeconfig, "orchestr8", current_context="orchestr8")
    daemons._on_ready(added, [])
    assert "  orchestr8 dashboard\n" in capsys.readouterr().err
    with terminal(monkeypatch) as got:
        daemons._on_ready(added, [])
        for thread in threading.enumerate():
            if "print_with_link" in thread.name:
                thread.join()
    assert b"/ui/#/?login=CODE\n" in b"".join(got)
