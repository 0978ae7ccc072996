"""`--restore --replace-keys`, which gives a cluster new keys after a compromise.

The new keys reach the disk together with the restored state, and nothing uses them before. An interrupted restore can
therefore start again with other keys. The report is saved, so that a repeated command prints it too.
"""

from __future__ import annotations

import datetime as dt
import os
import random
import time
from pathlib import Path
from shlex import quote

import click

from orchestr8.backup import recovery_keys
from orchestr8.backup.new_cluster import NewKeys
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.backup.restic.address import parse_address
from orchestr8.cli.access.local_master import RESTORED_FROM, ROOT_USER
from orchestr8.cli.output.failures import TIMED_OUT, Failure
from orchestr8.cli.output.recovery_key import print_recovery_key
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.master.cluster_backups import key_replacement
from orchestr8.master.cluster_backups.key_replacement import OwnerTasks
from orchestr8.master.volume_rules.backup_target import read_target
from orchestr8.master.volume_rules.former_targets import address_for_key, is_key_directory
from orchestr8.pki import ca, files
from orchestr8.store.state import State
from orchestr8.util.names import NameGenerator
from orchestr8.util.terminal_text import sanitized

LABEL_SUFFIX = " with new keys"
_REPORT = "replaced-keys.txt"
_TARGET_PATH = "/orchestr8/v1/backups/target"
_COPY_SECONDS, _POLL_SECONDS = 120.0, 1.0


def create_keys(now: dt.datetime) -> NewKeys:
    return NewKeys(ca.create(now, is_successor=True), recovery_keys.new(random.SystemRandom()))


def replace_in_state(state: State, keys: NewKeys, directory: Path, now: dt.datetime) -> None:
    """Change the state, and save the report in the master's ``directory``. Raises BadRequest or OSError."""
    tasks, before = key_replacement.list_owner_tasks(state.view()), read_target(state.view())
    key_replacement.replace_keys(state, keys.recovery_key, NameGenerator(random.SystemRandom()), now)
    lines = ["The CA, the recovery key and all tokens were replaced. No earlier kubeconfig, token or host is accepted."]
    if before is not None and (after := read_target(state.view())) is not None:
        _create_directory(after.address)
        lines += [
            "New backups go to this address. Store it with the new key, because the next restore needs both:",
            f"  {after.address}",
            f"The earlier backups stay in {before.address}, and open with the old key.",
        ]
    text = "\n".join(map(sanitized, [*lines, *_describe(tasks)]))
    files.write_private(directory / _REPORT, f"{text}\n".encode())


def _create_directory(address: str) -> None:
    """The masters refuse a missing directory, because that is how an unmounted target looks."""
    target = parse_address(address)
    if target.scheme != "file":
        return
    path = Path(target.path)
    try:
        parent = path.parent.stat()
        path.mkdir()
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            os.fchown(descriptor, parent.st_uid, parent.st_gid)
            os.fchmod(descriptor, parent.st_mode & 0o7777)
        finally:
            os.close(descriptor)
    except OSError as error:
        raise BadRequest(
            f"--replace-keys cannot create {path} for the new backups: {error.strerror}. Mount the backup target on "
            "this host, and repeat the command"
        ) from error


def _describe(tasks: OwnerTasks) -> list[str]:
    sections = {
        "An intruder could read these Secrets. Change each, also at the service that accepts it:": [
            f"{name}: {advice}" if advice else name for name, advice in tasks.secrets.items()
        ],
        "These users had access at that time. Give each a new kubeconfig, or revoke them if they have left since:": [
            each for each in tasks.users if each != ROOT_USER
        ],
        "These git sources need a new webhook URL, if they had one:": tasks.webhooks,
    }
    lines = [line for title, items in sections.items() if items for line in (title, *(f"  {each}" for each in items))]
    if tasks.has_own_ingress_ca:
        lines.append(
            "Remove the sites' old CAs from your computers. `orchestr8 certificate ingress-ca HOST` has the new."
        )
    return [*lines, "Also change the passwords and keys that your applications keep in volumes or plain variables."]


def has_replaced_keys(directory: Path) -> bool:
    record = directory / RESTORED_FROM
    return record.exists() and record.read_text().strip().endswith(LABEL_SUFFIX)


def print_report(directory: Path, *, with_key: bool) -> None:
    """Print the report of this master's restore, if that replaced the keys."""
    if has_replaced_keys(directory):
        click.echo(f"\n{(directory / _REPORT).read_text()}This list is saved in {directory / _REPORT}")
        if with_key:
            print_recovery_key(recovery_keys.load(directory / "pki")[0].text())


def await_first_copy(cluster: Cluster) -> None:
    """Wait until the new key can restore the cluster. Raises Failure."""
    deadline = time.monotonic() + _COPY_SECONDS
    while (shown := cluster.api.get(_TARGET_PATH))["target"] is not None and not shown["isCurrent"]:
        if time.monotonic() > deadline:
            raise Failure(
                "the cluster is restored, but its new backups are not in the target yet, so keep the old recovery key",
                "orchestr8 backup target show",
                TIMED_OUT,
            )
        time.sleep(_POLL_SECONDS)


def wrong_address_advice(error: Orchestr8Error, address: str, key: RecoveryKey) -> str:
    """Return advice for a key that does not open the target, or ""."""
    own = address_for_key(address, key)
    if own == address or "another recovery key" not in error.message:
        return ""
    if is_key_directory(address):
        return "This address came from --replace-keys, and needs the recovery key that was printed with it"
    return f"If this key came from --replace-keys, pass --restore {quote(own)}"
