"""Tests of shell completion, including in the real bash, zsh and fish."""

from __future__ import annotations

import os
import pty
import re
import select
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from orchestr8.cli.hosts.shell import completion as shells
from orchestr8.cli.hosts.shell import installed_files
from orchestr8.cli.hosts.shell.command import PROGRAM, VARIABLE, completion_script
from orchestr8.cli.main import main
from tests.support.cli.fixtures import write_kubeconfig

PODS = "/api/v1/namespaces/default/pods"


BIN = Path(sys.executable).parent
SILENCE_SECONDS = 120
# orchestr8 with a longer completion timeout. On a busy machine, its imports can use up the default timeout.
PATIENT_PROGRAM = f"""#!{sys.executable}
from orchestr8.__main__ import main
from orchestr8.cli.hosts.shell import completion

completion._ANSWER_SECONDS = {SILENCE_SECONDS}
raise SystemExit(main())
"""


@pytest.fixture
def environment(cli, api, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(cli.kubeconfig))
    monkeypatch.setenv("HOME", str(cli.home))
    monkeypatch.setenv("PATH", f"{BIN}:/usr/bin:/bin")
    other = PODS.replace("default", "other")
    for path, name in ((PODS, "web-1"), (PODS, "web-2"), (other, "web-3"), (PODS, "x:y:1"), (PODS, "web-$(id)")):
        api.put(
            f"{path}/{name}", {"kind": "Pod", "metadata": {"name": name}, "spec": {"containers": [{"name": "app"}]}}
        )
    api.put("/api/v1/namespaces/other", {"kind": "Namespace", "metadata": {"name": "other"}})
    api.put("/api/v1/nodes/w1", {"kind": "Node", "metadata": {"name": "w1"}})
    return {name: os.environ[name] for name in ("KUBECONFIG", "HOME", "PATH")}


@pytest.mark.parametrize(
    ("typed", "offered"),
    [
        ("rol", {"rollback", "rollout"}),
        ("rollout hi", {"history"}),
        ("get --show-l", {"--show-labels"}),
        ("get deploy", {"deployments"}),
        ("explain deploy", {"deployments"}),
        ("get pods w", {"web-1", "web-2"}),
        ("get pods web-1 w", {"web-2"}),
        ("delete pod/w", {"pod/web-1", "pod/web-2"}),
        ("logs web-", {"web-1", "web-2"}),
        ("logs -n other web-", {"web-3"}),
        ("logs web-1 ", {"app"}),
        ("exec web-1 -c ", {"app"}),
        ("exec -it pod/web-2", {"pod/web-2"}),
        ("top nodes ", {"w1"}),
        ("volume move data --to ", {"w1"}),
        ("-n o", {"other"}),
        ("get pods --context ", {"orchestr8"}),
        ("kubectl config get-con", {"get-contexts"}),
        ("get nonsense ", set()),
        ("config vie", set()),
        ("--context nowhere get po", set()),
    ],
)
def test_completes_commands_options_kinds_and_names(environment, typed, offered):
    *before, incomplete = typed.split(" ")
    shell = shells.SHELLS["zsh"](main, {}, PROGRAM, VARIABLE)
    assert {item.value for item in shell.get_completions(before, incomplete)} == offered


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_each_shell_gets_its_script(shell):
    assert f"_ORCHESTR8_COMPLETE={shell}_complete" in CliRunner().invoke(main, ["completion", shell]).stdout


# text typed before Tab -> last word after completion
TABS = {
    "rollo": "rollout",
    "logs -n other w": "web-3",
    "get pods --namespace=other w": "web-3",
    "get pods --namespace=ot": "--namespace=other",
    "get pods x:y": "x:y:1",
    "apply -f mani": "manifest.yaml",
}


def after_tab(shell: list[str], set_up: str, environment: dict[str, str]) -> list[str]:
    """Type each line of TABS and a Tab into the shell, and make it print the completed line instead of running it."""
    ours, theirs = pty.openpty()
    terminal = {"stdin": theirs, "stdout": theirs, "stderr": theirs}
    with subprocess.Popen(
        ["setsid", "--ctty", *shell], env=environment, cwd=environment["HOME"], **terminal
    ) as process:

        def answer(keys: str) -> str:
            os.write(ours, keys.encode())
            shown = ""
            while not (found := re.search(r"<(.*)>\r\n(?s:.*)ready%", shown)):
                assert select.select([ours], [], [], SILENCE_SECONDS)[0], shown
                shown += os.read(ours, 4096).decode()
            return found[1].split()[-1]

        try:
            answer(f"{set_up}; PS1=rea''dy%%; say() {{ printf '\\74%s\\76\\n' \"$*\"; }}; say yes\n")
            return [answer(f"orchestr8 {typed}\t\x01say \n") for typed in TABS]
        finally:
            process.kill()
            os.close(ours)
            os.close(theirs)


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_real_shell_completes_with_the_installed_script(environment, shell, tmp_path):
    placed = tmp_path / installed_files.SCRIPTS[shell]
    placed.parent.mkdir(parents=True)
    placed.write_text(completion_script(main, shell))
    (tmp_path / "manifest.yaml").touch()
    program = tmp_path / "bin" / PROGRAM
    program.parent.mkdir()
    program.write_text(PATIENT_PROGRAM)
    program.chmod(0o755)
    environment |= {
        "PATH": f"{program.parent}:{environment['PATH']}",
        "XDG_DATA_DIRS": f"{tmp_path}/usr/local/share",
        "XDG_CONFIG_HOME": f"{tmp_path}/etc",
        "TERM": "dumb",
    }
    if shell == "bash":
        words = after_tab(["bash", "--norc"], ". /usr/share/bash-completion/bash_completion", environment)
    elif shell == "zsh":
        set_up = f"fpath+=({placed.parent}); autoload compinit; compinit -u -D; bindkey -e"
        words = after_tab(["zsh", "--no-rcs"], set_up, environment)
    else:
        script = "; ".join(f"complete --do-complete 'orchestr8 {typed}'" for typed in TABS)
        shown = subprocess.check_output(["fish", "-c", script], env=environment, cwd=tmp_path, text=True)
        words = [line.partition("\t")[0] for line in shown.splitlines()]
    assert words == list(TABS.values())


@pytest.mark.parametrize(("shell", "directories"), [("zsh", "$fpath"), ("fish", "$fish_complete_path")])
def test_scripts_are_installed_on_the_default_search_path(shell, directories, tmp_path):
    environment = {"PATH": "/usr/bin:/bin", "HOME": str(tmp_path)}
    searched = subprocess.check_output([shell, "-c", f"echo {directories}"], env=environment, text=True).split()
    assert str(Path("/", installed_files.SCRIPTS[shell]).parent) in searched


def test_unresponsive_cluster_does_not_block_the_shell(tmp_path):
    asked = {VARIABLE: "bash_complete", "COMP_WORDS": "orchestr8 logs ", "COMP_CWORD": "2"}
    program = "from orchestr8.cli import main; from orchestr8.cli.hosts.shell import completion; "
    program += "from orchestr8.cli.transport import http; http.CONNECT_SECONDS = None; completion._ANSWER_SECONDS = 1"
    with socket.create_server(("127.0.0.1", 0)) as silent:
        kubeconfig = write_kubeconfig(tmp_path / "config", [f"https://127.0.0.1:{silent.getsockname()[1]}"])
        environment = {**asked, "KUBECONFIG": str(kubeconfig), "HOME": str(tmp_path)}
        command = [sys.executable, "-c", f"{program}; main.run()"]
        done = subprocess.run(command, env=environment, capture_output=True, timeout=SILENCE_SECONDS, check=True)
    assert (done.stdout, done.stderr) == (b"", b"")
