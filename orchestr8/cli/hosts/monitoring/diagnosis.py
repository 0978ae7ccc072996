"""Doctor checks of the local host, which work without a cluster."""

from __future__ import annotations

import datetime as dt
import os
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

import trio

from orchestr8 import config
from orchestr8.cli.access.local_master import local_master_settings
from orchestr8.cli.output import suggested_commands
from orchestr8.cli.output.failures import DENIED, Failure
from orchestr8.config import MasterSettings, WorkerSection
from orchestr8.doctor import ports
from orchestr8.doctor.host import check_host
from orchestr8.doctor.host_checks import certificate_check, daemon_check
from orchestr8.doctor.model import CheckResult, Examination, PortOfHost
from orchestr8.doctor.report import HostAnswer
from orchestr8.master.state import lock
from orchestr8.pki import certificates, files
from orchestr8.rpc.network import split_address
from orchestr8.util.linux import require_linux
from orchestr8.worker import lifecycle
from orchestr8.worker.agent.masters import link

_Examined = tuple[HostAnswer, list[PortOfHost]]


def roles_here() -> list[str]:
    """Return the roles that this host is set up for, or [] if the user is not root. Raises ConfigError."""
    if os.geteuid() or sys.platform != "linux":
        return []
    directories = {
        "master": local_master_settings(None, None).master.data_dir,
        "worker": config.load_worker().worker.data_dir,
    }
    return [role for role, directory in directories.items() if (Path(directory) / "pki" / "ca.crt").exists()]


def examine_this_host(roles: Sequence[str], masters: Mapping[str, str]) -> tuple[list[HostAnswer], list[PortOfHost]]:
    """Return a result for each role, and the masters' ports that were probed. Raises ConfigError.

    ``roles`` defaults to the host's roles, or to both if it has none. ``masters`` maps names to addresses, if a cluster
    has just reported them.
    """
    require_linux()
    if os.geteuid():
        hint = f"sudo {suggested_commands.program()} doctor  # or: {suggested_commands.program()} doctor --all"
        raise Failure("only root can check this host", hint, DENIED)
    own, answers, probed = roles_here(), [], dict[tuple[str, int], PortOfHost]()
    master = local_master_settings(None, None)
    here = {master.master.name: config.own_rpc_address(master)} if "master" in own else {}
    for role in dict.fromkeys(roles or own or ("master", "worker")):
        if role == "master":
            answer, targets = _check_master(master, role in own, masters)
        else:
            answer, targets = _check_worker(
                config.load_worker().worker, role in own, {**master.members, **masters, **here}
            )
        answers.append(answer)
        probed = {(each.address, each.port): each for each in targets} | probed
    return answers, list(probed.values())


def _check_master(settings: MasterSettings, is_set_up: bool, masters: Mapping[str, str]) -> _Examined:
    master, directory = settings.master, Path(settings.master.data_dir)
    checks, targets = check_host(master.name, master=master, running=is_set_up), []
    if is_set_up:
        checks.append(daemon_check("master", master.name, lock.is_held(directory)))
        checks += _check_certificate("master", master.name, directory)
        # [members] dates from when this master joined, but the kubeconfig may point to another cluster.
        is_own_cluster = masters.get(master.name) == config.own_rpc_address(settings)
        for name, address in (masters if is_own_cluster else settings.members).items():
            if name != master.name:
                targets += [ports.api_port(name, address, master.api_port), ports.rpc_port(name, address)]
    return _probe_ports("master", master.name, checks, targets)


def _check_worker(worker: WorkerSection, is_set_up: bool, masters: Mapping[str, str]) -> _Examined:
    directory, is_running = Path(worker.data_dir), is_set_up and lifecycle.running_pid(Path(worker.run_dir)) != 0
    checks, targets = check_host(worker.name, worker=worker, running=is_running), []
    if is_set_up:
        checks += [daemon_check("node", worker.name, is_running), *_check_certificate("node", worker.name, directory)]
        file, names = directory / link.MASTERS_FILE, {address: name for name, address in masters.items()}
        for address in link.load_addresses(file.read_bytes() if file.is_file() else None) or worker.masters:
            targets.append(ports.rpc_port(names.get(address, split_address(address)[0]), address))
    return _probe_ports("node", worker.name, checks, targets)


def _check_certificate(role: str, name: str, directory: Path) -> list[CheckResult]:
    identity = files.load_identity(directory / "pki")
    if identity is None:  # the first master issues its own certificate when it starts
        return []
    valid = certificates.read(identity.certificate_pem)
    return [certificate_check(role, name, valid.not_before, valid.not_after, dt.datetime.now(dt.UTC))]


def _probe_ports(role: str, name: str, checks: list[CheckResult], targets: list[PortOfHost]) -> _Examined:
    probed = trio.run(ports.probe_ports, [(each.address, each.port) for each in targets])
    return HostAnswer(role=role, name=name, found=Examination(checks=tuple(checks), ports=probed)), targets
