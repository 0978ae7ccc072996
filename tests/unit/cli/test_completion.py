"""Test what the shell offers while people type."""

from __future__ import annotations

import pytest
from click.shell_completion import ShellComplete
from click.testing import CliRunner

from orchestr8.cli.main import main

PODS = "/api/v1/namespaces/default/pods"


@pytest.mark.parametrize(
    ("typed", "offered"),
    [
        ("ro", {"rollout"}),
        ("rollout hi", {"history"}),
        ("get --show-l", {"--show-labels"}),
        ("get deploy", {"deployments"}),
        ("get pods ", {"web-1", "web-2"}),
        ("get pods web-1 ", {"web-2"}),
        ("delete pod/", {"pod/web-1", "pod/web-2"}),
        ("logs web-", {"web-1", "web-2"}),
        ("logs -n other web-", {"web-3"}),
        ("exec -it pod/web-2", {"pod/web-2"}),
        ("get nonsense ", set()),
        ("--context nowhere get po", set()),
    ],
)
def test_verbs_options_kinds_and_names(cli, api, monkeypatch, typed, offered):
    monkeypatch.setenv("KUBECONFIG", str(cli.kubeconfig))
    monkeypatch.setenv("HOME", str(cli.home))
    for path, name in ((PODS, "web-1"), (PODS, "web-2"), (PODS.replace("default", "other"), "web-3")):
        api.put(f"{path}/{name}", {"kind": "Pod", "metadata": {"name": name}})
    *before, incomplete = typed.split(" ")
    completions = ShellComplete(main, {}, "orchestr8", "_ORCHESTR8_COMPLETE").get_completions(before, incomplete)
    assert {item.value for item in completions} == offered


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_each_shell_gets_its_script(shell):
    assert f"_ORCHESTR8_COMPLETE={shell}_complete" in CliRunner().invoke(main, ["completion", shell]).stdout
