"""Look at hosts and their cluster over ssh, and carry out the steps of a plan there."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

import click

from orchestr8.cli.failures import DENIED, TIMED_OUT, Failure
from orchestr8.cli.remote import observed
from orchestr8.cli.remote.cluster_file import WantedHost
from orchestr8.cli.remote.observed import ClusterState, SeenHost
from orchestr8.cli.remote.plan import SshStep, masters_among, without_doubles
from orchestr8.cli.remote.ssh import Ssh, is_this_host, may_ask
from orchestr8.release.file import read_manifest
from orchestr8.terminal_text import sanitized

T = TypeVar("T")
R = TypeVar("R")

_AT_ONCE = 5
_SHOWN_CHARACTERS = 500
_HEALTHY_SECONDS = 180.0
_POLL_SECONDS = 2.0

_ORCHESTR8 = 'exec orchestr8 "$@"'
# /var/tmp and /tmp are often mounted so that nothing in them may run.
_WITH_INPUT = """folder=$(mktemp -d /var/cache/orchestr8.XXXXXX); trap 'rm -rf "$folder"' EXIT
trap exit HUP INT PIPE TERM; cat >"$folder/input"
"""
_AS_ADMINISTRATOR = _WITH_INPUT + 'KUBECONFIG=$folder/input orchestr8 "$@"'
_RUN_FILE = _WITH_INPUT + 'XDG_CACHE_HOME=$folder sh "$folder/input" "$@"'
_UPGRADE = (
    _WITH_INPUT + 'orchestr8 kubeconfig >"$folder/access"; KUBECONFIG=$folder/access orchestr8 upgrade "$folder/input"'
)
# On a slow host a start can time out, after which systemd tries again. A crash ends the wait.
_START = """unit=orchestr8-$1; systemctl enable --quiet "$unit"
for try in $(seq 20); do
  systemctl start "$unit" && exit
  case $(systemctl is-active "$unit"):$(systemctl show -P Result "$unit") in
    active:* | *activating:timeout | *activating:watchdog | *activating:success) echo "$unit is still starting" ;;
    *) exit 1 ;;
  esac
done
exit 1"""
# What a run that was interrupted has kept is what worked last.
_KEPT = "/var/lib/orchestr8/before-upgrade.tar"
_KEEP = f"""test -e {_KEPT} && exit; mkdir -p /var/lib/orchestr8; cd /
tar -cf {_KEPT}.new $(ls -d etc/systemd/system/orchestr8-*.service usr/local/bin/orchestr8 \\
  usr/local/lib/orchestr8/current 2>/dev/null)
mv {_KEPT}.new {_KEPT}"""
_RESTART = 'for role; do systemctl restart "orchestr8-$role"; done'
_PUT_BACK = f"""rm -f /usr/local/bin/orchestr8 /usr/local/lib/orchestr8/current; tar -xf {_KEPT} -C /
systemctl daemon-reload; {_RESTART}; rm {_KEPT}"""


class Hosts:
    """Stand for the hosts of one command. ``program`` is the file that they get. Methods raise Failure."""

    def __init__(self, ssh: Ssh, program: Path | None) -> None:
        self.all: list[SeenHost] = []
        self._ssh = ssh
        self._program = program
        self._master: SeenHost | None = None
        self._kubeconfig = ""

    def look_at(self, wanted: Sequence[WantedHost]) -> None:
        """Add these hosts, as they are now. Raises Conflict if they are of several clusters."""

        def look(host: WantedHost) -> SeenHost:
            printed = self._ssh.ask(host.login, observed.HOST_SCRIPT)
            if "host_name=" not in printed:
                answer = sanitized(printed.strip()[-_SHOWN_CHARACTERS:]) or "no output"
                hint = "log in as a user who has a shell there: --ssh-user USER"
                raise Failure(f"{host.login}: the login does not run commands: {answer}", hint, DENIED)
            return observed.parse_host(host, printed)

        seen = _on_each(look, wanted, at_once=1 if may_ask() else _AT_ONCE)  # ssh's questions come one at a time
        self.all = without_doubles([*(host for host in self.all if host.wanted not in wanted), *seen])
        self._master = next((host for host in masters_among(self.all) if host.has_program), None)

    def kubeconfig(self) -> str:
        """Return an administrator's kubeconfig, which names all masters."""
        assert self._master is not None
        if not self._kubeconfig:
            printed = self._ssh.ask(self._master.wanted.login, _ORCHESTR8, "kubeconfig")
            self._kubeconfig = printed[printed.find("apiVersion:") :]  # a login shell may have greeted
        return self._kubeconfig

    def cluster(self) -> ClusterState | None:
        """Return the cluster as its masters know it, or None if none of the hosts runs one."""
        if self._master is None or not self._master.roles["master"].is_running:
            return None
        return self._cluster()

    def carry_out(self, steps: Sequence[SshStep]) -> None:
        """Do the steps in their order; those that do not depend on each other at the same time."""
        for (action, role), same in itertools.groupby(steps, lambda step: (step.action, step.role)):
            is_in_turn = action == "replace" or (action == "join" and role == "master")
            join_address = self._cluster().join_address if action == "join" else ""
            # This host goes last: the program that runs here may be removed with it.
            for _, group in itertools.groupby(sorted(same, key=_removes_this_host), _removes_this_host):
                _on_each(lambda step, at=join_address: self._do(step, at), list(group), 1 if is_in_turn else _AT_ONCE)  # type: ignore[misc]

    def _do(self, step: SshStep, join_address: str) -> None:
        click.echo(str(step))
        host, run = step.host, self._ssh.run
        login, name = host.wanted.login, host.name_as(step.role)
        match step.action:
            case "install":
                self._install(host, host.wanted.roles)
            case "start":
                run(login, _START, step.role)
            case "init" | "adopt" | "resume init":
                options = [f"--name={name}", *([f"--address={step.address}"] if step.address else [])]
                run(login, _ORCHESTR8, "master", "init", "--start", "--no-tokens", *options)
                self._master = host
            case "delete node":
                self._as_administrator("delete", "node", name, "--timeout=2m")
            case "join":
                token = self._as_administrator("token", "create", "--quiet", "--ttl=15m", f"--role={step.role}")
                options = [f"--name={name}", *([f"--own-address={step.address}"] if step.address else [])]
                options += ["--master"] if step.role == "master" else []
                words = ["join", "--start", *options, "--", join_address]
                run(login, _ORCHESTR8, *words, stdin=token.splitlines()[-1].encode())
            case "back up":
                self._as_administrator("backup", "create", "--reason=upgrade")
            case "replace":
                self._replace(host)
            case "upgrade":
                run(login, _UPGRADE, stdin=self._file())
            case "uninstall":
                everything = ["--all", "--force"] if host.file_version else ["--purge", "--pods"]
                run(login, _ORCHESTR8, "uninstall", "--yes", *everything)

    def _install(self, host: SeenHost, roles: Sequence[str]) -> None:
        options = [f"--role={role}" for role in roles]
        self._ssh.run(host.wanted.login, _RUN_FILE, "install", *options, stdin=self._file())

    def _replace(self, host: SeenHost) -> None:
        """Install the file and restart the host's roles. Put back what was there unless they become healthy."""
        login, version = host.wanted.login, read_manifest(self._file()).version
        self._ssh.run(login, _KEEP)
        try:
            self._install(host, list(host.roles))
            self._ssh.run(login, _RESTART, *host.roles)
            self._wait_until_healthy(host, version)
        except Failure as error:
            self._ssh.run(login, _PUT_BACK, *host.roles)
            raise Failure(
                f"{error.message}; {host} runs its old version again, and the hosts after it were not touched",
                "see why, there: journalctl -u orchestr8-master -u orchestr8-worker; then repeat this command",
                error.exit_code,
            ) from error
        self._ssh.run(login, f"rm {_KEPT}")
        click.echo(f"{host}: runs {version}")

    def _wait_until_healthy(self, host: SeenHost, version: str) -> None:
        if "master" in host.roles:  # masters of the first release do not tell each other's versions: ask this one
            self._master, self._kubeconfig = host, ""
        deadline = time.monotonic() + _HEALTHY_SECONDS
        while True:
            with contextlib.suppress(Failure):  # the masters may be choosing a leader
                cluster = self._cluster()
                members = [cluster.members(role).get(host.name_as(role)) for role in host.roles]
                if cluster.leader and all(each and each.is_up and each.version == version for each in members):
                    return
            if time.monotonic() >= deadline:
                raise Failure(f"{host} is not healthy after {_HEALTHY_SECONDS:.0f} s", "", TIMED_OUT)
            time.sleep(_POLL_SECONDS)

    def _cluster(self) -> ClusterState:
        masters = _json_in(self._as_administrator("master", "list", "--output=json"))
        without_nodes = observed.parse_cluster(masters, "{}")
        if not without_nodes.leader:
            return without_nodes
        return observed.parse_cluster(masters, _json_in(self._as_administrator("get", "nodes", "--output=json")))

    def _as_administrator(self, *words: str) -> str:
        assert self._master is not None
        return self._ssh.ask(self._master.wanted.login, _AS_ADMINISTRATOR, *words, stdin=self.kubeconfig().encode())

    def _file(self) -> Path:
        assert self._program is not None  # no plan has a step that needs it without one
        return self._program


def _json_in(printed: str) -> str:
    return printed[printed.find("{") :]  # a login shell may have greeted


def _removes_this_host(step: SshStep) -> bool:
    return step.action == "uninstall" and is_this_host(step.host.wanted.login)


def _on_each(work: Callable[[T], R], items: Sequence[T], at_once: int) -> list[R]:
    """Return the results in order. One at a time, the first failure ends it; otherwise all failures are reported."""
    if at_once == 1:
        return [work(item) for item in items]
    with ThreadPoolExecutor(at_once) as pool:
        begun = [pool.submit(work, item) for item in items]
    failures = [error for each in begun if isinstance(error := each.exception(), Failure)]
    for earlier in failures[1:]:
        earlier.show()
    if failures:
        raise failures[0]
    return [each.result() for each in begun]
