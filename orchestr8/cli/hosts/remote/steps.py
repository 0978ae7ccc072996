"""Inspection of hosts and their cluster over SSH, and execution of a plan's steps."""

from __future__ import annotations

import contextlib
import functools
import itertools
import json
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING, Any, TypeVar

from orchestr8.cli.hosts.remote import observed
from orchestr8.cli.hosts.remote.cluster_file import Login, WantedHost
from orchestr8.cli.hosts.remote.host_output import HostOutput
from orchestr8.cli.hosts.remote.observed import ClusterState, ObservedHost
from orchestr8.cli.hosts.remote.plan import SshStep, masters_among, without_duplicates
from orchestr8.cli.hosts.remote.ssh import Ssh, can_prompt, is_this_host
from orchestr8.cli.output.failures import DENIED, TIMED_OUT, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.limits import VOLUME_COPY_SECONDS
from orchestr8.release.file import read_manifest
from orchestr8.util.terminal_text import sanitized

if TYPE_CHECKING:
    from orchestr8.cli.hosts.setup.restore_source import RestoreSource

T = TypeVar("T")
R = TypeVar("R")

_CONCURRENCY = 5
_SHOWN_CHARACTERS = 500
_HEALTHY_SECONDS = 180.0
_POLL_SECONDS = 2.0

_ORCHESTR8 = 'exec orchestr8 "$@"'
# /var/tmp and /tmp are often mounted noexec.
_WITH_INPUT = """directory=$(mktemp -d /var/cache/orchestr8.XXXXXX); trap 'rm -rf "$directory"' EXIT
trap exit HUP INT PIPE TERM; cat >"$directory/input"
"""
_AS_ADMINISTRATOR = _WITH_INPUT + 'KUBECONFIG=$directory/input orchestr8 "$@"'
_RESTORE = (
    _WITH_INPUT
    + """cd "$directory"; mkdir keys; tar -xmof input
orchestr8 master init --recovery-key-file=key --target-keys=keys "$@\""""
)
_RECONNECT = """printf '[worker]\\nmasters = ["%s"]\\n' "$1" >/etc/orchestr8/worker.d/20-masters.toml
systemctl restart orchestr8-worker"""
_RUN_FILE = _WITH_INPUT + 'XDG_CACHE_HOME=$directory sh "$directory/input" "$@"'
_UPGRADE = (
    _WITH_INPUT
    + 'orchestr8 kubeconfig >"$directory/access"; KUBECONFIG=$directory/access orchestr8 upgrade "$directory/input"'
)
# On a slow host a start can time out, after which systemd retries. A crash ends the wait.
_START = """unit=orchestr8-$1; systemctl enable --quiet "$unit"
for try in $(seq 20); do
  systemctl start "$unit" && exit
  case $(systemctl is-active "$unit"):$(systemctl show -P Result "$unit") in
    active:* | *activating:timeout | *activating:watchdog | *activating:success) echo "$unit is still starting" ;;
    *) exit 1 ;;
  esac
done
exit 1"""
# A backup left by an interrupted run is kept, because it holds the last working version.
_BACKUP_PATH = "/var/lib/orchestr8/before-upgrade.tar"
_BACK_UP = f"""test -e {_BACKUP_PATH} && exit; mkdir -p /var/lib/orchestr8; cd /
tar -cf {_BACKUP_PATH}.new $(ls -d etc/systemd/system/orchestr8-*.service usr/local/bin/orchestr8 \\
  usr/local/lib/orchestr8/current 2>/dev/null)
mv {_BACKUP_PATH}.new {_BACKUP_PATH}"""
_RESTART = 'for role; do systemctl restart "orchestr8-$role"; done'
_ROLL_BACK = f"""rm -f /usr/local/bin/orchestr8 /usr/local/lib/orchestr8/current; tar -xf {_BACKUP_PATH} -C /
systemctl daemon-reload; {_RESTART}; rm {_BACKUP_PATH}"""


class Hosts:
    """The hosts of one command. ``program`` is the binary to install on them, and ``backup`` is the one to restore.

    The methods raise Failure.
    """

    def __init__(self, ssh: Ssh, program: Path | None, output: HostOutput, backup: RestoreSource | None = None) -> None:
        self.all: list[ObservedHost] = []
        self.master_list: dict[str, Any] = {}  # the latest output of `master list`
        self._ssh = ssh
        self._output = output
        self._program = program
        self.backup = backup
        self._master: ObservedHost | None = None
        self._kubeconfig = ""
        self._to_open_after_install: set[WantedHost] = set()

    def inspect_hosts(self, wanted: Sequence[WantedHost]) -> None:
        """Inspect these hosts and add them. Raises Conflict if they belong to different clusters."""

        def inspect(host: WantedHost) -> ObservedHost:
            printed = self._ssh.capture(host.login, observed.HOST_SCRIPT)
            if "host_name=" not in printed:
                response = sanitized(printed.strip()[-_SHOWN_CHARACTERS:]) or "no output"
                hint = "log in as a user who has a shell: --ssh-user USER"
                raise Failure(f"{host.login}: this login cannot run commands: {response}", hint, DENIED)
            return observed.parse_host(host, printed)

        # ssh prompts must not overlap
        seen = _run_all(inspect, wanted, concurrency=1 if can_prompt() else _CONCURRENCY)
        self.all = without_duplicates([*(host for host in self.all if host.wanted not in wanted), *seen])
        self._master = next((host for host in masters_among(self.all) if host.has_program), None)

    def kubeconfig(self) -> str:
        """Return an administrator's kubeconfig that lists all masters."""
        assert self._master is not None
        if not self._kubeconfig:
            printed = self._ssh.capture(self._master.wanted.login, _ORCHESTR8, "kubeconfig")
            self._kubeconfig = printed[printed.find("apiVersion:") :]  # skip any login banner
        return self._kubeconfig

    def cluster(self) -> ClusterState | None:
        """Return the cluster state, or None if none of the hosts is running a master."""
        if self._master is None or not self._master.roles["master"].is_running:
            return None
        return self._cluster()

    def execute(self, steps: Sequence[SshStep]) -> None:
        """Execute the steps in order, running independent steps concurrently."""
        for (action, role), same in itertools.groupby(steps, lambda step: (step.action, step.role)):
            is_sequential = action in ("replace", "drop") or (action == "join" and role == "master")
            join_address = self._cluster().join_address if action in ("join", "reconnect") else ""
            # Handle this host last, because the step may remove the running program.
            for _, group in itertools.groupby(sorted(same, key=_removes_this_host), _removes_this_host):
                execute_step = functools.partial(self._execute_step, join_address=join_address)
                _run_all(execute_step, list(group), 1 if is_sequential else _CONCURRENCY)

    def open_ports(self, hosts: Sequence[ObservedHost], steps: Sequence[SshStep]) -> None:
        """Open the hosts' ports in their firewalls, now or as soon as one of the steps has installed orchestr8."""
        self._to_open_after_install = {host.wanted for host in hosts}
        installing = {step.host.wanted for step in steps if step.action == "install"}
        ready = [host for host in hosts if host.has_program and host.wanted not in installing]
        _run_all(self._open_ports, ready, _CONCURRENCY)

    def await_restore(self) -> None:
        """Wait until the restored cluster serves. A master checks, because this machine may not reach the sites."""
        assert self._master is not None
        login = self._master.wanted.login
        self._ssh.run(login, _ORCHESTR8, "master", "init", "--await-restore", on_line=echo, seconds=VOLUME_COPY_SECONDS)

    def _execute_step(self, step: SshStep, join_address: str) -> None:
        echo(str(step))
        host, run = step.host, self._run
        login, name = host.wanted.login, host.name_as(step.role)
        match step.action:
            case "install":
                self._install(host, host.wanted.roles)
                if host.wanted in self._to_open_after_install:
                    self._open_ports(host)
            case "start":
                run(login, _START, step.role)
            case "init" | "adopt" | "resume init":
                options = [f"--name={name}", *([f"--address={step.address}"] if step.address else [])]
                run(login, _ORCHESTR8, "master", "init", "--start", "--no-tokens", *options)
                self._master = host
            case "restore":
                assert self.backup is not None
                source, bundle = self.backup.bundle()
                options = [f"--name={name}", *([f"--address={step.address}"] if step.address else [])]
                options += [f"--at={self.backup.at.isoformat()}"] if self.backup.at else []
                options += ["--replace-keys"] if self.backup.replaces_keys else []
                run(login, _RESTORE, f"--restore={source}", "--start", "--no-tokens", *options, stdin=bundle)
            case "reconnect":
                run(login, _RECONNECT, join_address)
                self._as_administrator("wait", f"node/{name}", "--for=condition=Ready", "--timeout=2m")
            case "drop" if step.role == "master":
                self._as_administrator("master", "remove", step.member)
            case "drop":
                self._as_administrator("delete", "node", step.member, "--timeout=2m")
            case "delete node":
                self._as_administrator("delete", "node", name, "--timeout=2m")
            case "join":
                options = [f"--role={step.role}", *([f"--name={step.member}"] if step.member else [])]
                token = self._as_administrator("token", "create", "--quiet", "--ttl=15m", *options)
                options = [f"--name={name}", *([f"--own-address={step.address}"] if step.address else [])]
                options += ["--master"] if step.role == "master" else []
                words = ["join", "--start", *options, "--", join_address]
                run(login, _ORCHESTR8, *words, stdin=token.splitlines()[-1].encode())
            case "back up":
                self._as_administrator("backup", "create", "--reason=upgrade")
            case "replace":
                self._replace(host)
            case "upgrade":
                run(login, _UPGRADE, stdin=self._binary())
            case "uninstall":
                everything = ["--all", "--force"] if host.file_version else ["--purge", "--pods"]
                run(login, _ORCHESTR8, "uninstall", "--yes", *everything)

    def _run(self, login: Login, script: str, *arguments: str, stdin: bytes | Path = b"") -> None:
        with self._output.of_command(login.host) as on_line:
            self._ssh.run(login, script, *arguments, on_line=on_line, stdin=stdin)

    def _install(self, host: ObservedHost, roles: Sequence[str]) -> None:
        options = [f"--role={quote(role)}" for role in roles]
        self._run(host.wanted.login, _RUN_FILE, "install", *options, stdin=self._binary())

    def _open_ports(self, host: ObservedHost) -> None:
        options = [f"--role={quote(role)}" for role in host.wanted.roles]
        options += [f"--address={address}"] if (address := host.wanted.address or host.reached_at) else []
        self._run(host.wanted.login, _ORCHESTR8, "network", "open-ports", *options)

    def _replace(self, host: ObservedHost) -> None:
        """Install the binary and restart the host's roles. Roll back if they do not become healthy."""
        login, version = host.wanted.login, read_manifest(self._binary()).version
        self._run(login, _BACK_UP)
        try:
            self._install(host, list(host.roles))
            self._run(login, _RESTART, *host.roles)
            self._wait_until_healthy(host, version)
        except Failure as error:
            self._run(login, _ROLL_BACK, *host.roles)
            raise Failure(
                f"{error.message}; {host} was rolled back, and the remaining hosts were not changed",
                "on that host, check: journalctl -u orchestr8-master -u orchestr8-worker; then repeat this command",
                error.exit_code,
            ) from error
        self._run(login, f"rm {_BACKUP_PATH}")
        echo(f"{host}: runs {version}")

    def _wait_until_healthy(self, host: ObservedHost, version: str) -> None:
        if "master" in host.roles:  # ask the restarted master itself, which is the first to know its version
            self._master, self._kubeconfig = host, ""
        deadline = time.monotonic() + _HEALTHY_SECONDS
        while True:
            with contextlib.suppress(Failure):  # the masters may be electing a leader
                cluster = self._cluster()
                members = [cluster.members(role).get(host.name_as(role)) for role in host.roles]
                if cluster.leader and all(each and each.is_up and each.version == version for each in members):
                    return
            if time.monotonic() >= deadline:
                raise Failure(f"{host} is not healthy after {_HEALTHY_SECONDS:.0f} s", "", TIMED_OUT)
            time.sleep(_POLL_SECONDS)

    def _cluster(self) -> ClusterState:
        masters = _extract_json(self._as_administrator("master", "list", "--output=json"))
        without_nodes = observed.parse_cluster(masters, "{}")
        self.master_list = json.loads(masters)
        if not without_nodes.leader:
            return without_nodes
        return observed.parse_cluster(masters, _extract_json(self._as_administrator("get", "nodes", "--output=json")))

    def _as_administrator(self, *words: str) -> str:
        assert self._master is not None
        return self._ssh.capture(self._master.wanted.login, _AS_ADMINISTRATOR, *words, stdin=self.kubeconfig().encode())

    def _binary(self) -> Path:
        assert self._program is not None  # the plan has no such step without a binary
        return self._program


def _extract_json(printed: str) -> str:
    return printed[printed.find("{") :]  # skip any login banner


def _removes_this_host(step: SshStep) -> bool:
    return step.action == "uninstall" and is_this_host(step.host.wanted.login)


def _run_all(work: Callable[[T], R], items: Sequence[T], concurrency: int) -> list[R]:
    """Return the results in order. Sequential runs stop at the first failure; concurrent runs report all."""
    if concurrency == 1:
        return [work(item) for item in items]
    with ThreadPoolExecutor(concurrency) as pool:
        futures = [pool.submit(work, item) for item in items]
    failures = [error for each in futures if isinstance(error := each.exception(), Failure)]
    for earlier in failures[1:]:
        earlier.show()
    if failures:
        raise failures[0]
    return [each.result() for each in futures]
