"""``orchestr8 up``: a single-host cluster, with the master and the worker in one process.

The first start creates the cluster's CA, an identity for the worker and a context in root's kubeconfig. Later starts
reuse them. The two roles communicate over loopback, with the same mutual TLS as between hosts.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Awaitable, Callable
from pathlib import Path

import msgspec
import trio

from orchestr8.config import UP_FILE, MasterSection, MasterSettings, WorkerSettings
from orchestr8.errors import ConfigError
from orchestr8.logs import get_logger
from orchestr8.master.main import run_master
from orchestr8.pki import authorities, ca, certificates, files, kubeconfig, revocations
from orchestr8.pki.kubeconfig_file import MergedKubeconfig, merge_into_file
from orchestr8.pki.trust import Trust
from orchestr8.supervise import Lifetime
from orchestr8.util.settings_sources import as_toml
from orchestr8.worker.main import run_worker
from orchestr8.worker.network import host_address


async def run_up(
    master: MasterSettings,
    worker: WorkerSettings,
    kubeconfig_path: Path,
    lifetime: Lifetime,
    at_ready: Callable[[MergedKubeconfig], None] = lambda _: None,
    before_start: Callable[[MasterSettings], None] = lambda _: None,
) -> None:
    """Run both roles until ``lifetime`` stops them.

    ``before_start`` is called once the CA exists. ``at_ready`` receives the kubeconfig that contains the cluster.
    """
    local_master = f"127.0.0.1:{master.master.rpc_port}"
    worker = msgspec.structs.replace(worker, worker=msgspec.structs.replace(worker.worker, masters=(local_master,)))
    worker_address = worker.worker.address
    follows_host_address = not worker_address and master.master.address == MasterSection().address
    if master.master.address == MasterSection().address:
        master = _with_address(
            master, worker_address or await host_address.initial_node_ip("", host_address.TEST_NET_IP)
        )

    async def prepared(master: MasterSettings) -> MergedKubeconfig:
        return await trio.to_thread.run_sync(prepare, master, worker, kubeconfig_path, dt.datetime.now(dt.UTC))

    added = await prepared(master)
    before_start(master)
    roles = _Roles(lifetime, ("master", "worker"), lambda: at_ready(added))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_worker, worker, roles.lifetime("worker"))
        if follows_host_address:
            await _run_moving_master(master, roles, prepared)
        else:
            await run_master(master, roles.lifetime("master"))


async def _run_moving_master(
    master: MasterSettings, roles: _Roles, prepare: Callable[[MasterSettings], Awaitable[object]]
) -> None:
    """Run the master, and restart it whenever the host's address changes.

    Its certificate contains the address, and pods connect to it there. A restart takes a second, and pods keep running.
    """
    while True:
        moved_to: list[str] = []
        role_lifetime = roles.lifetime("master")
        role_lifetime.stopping = trio.Event()

        async def follow(before: str, role_lifetime: Lifetime = role_lifetime, moved_to: list[str] = moved_to) -> None:
            moved_to.append(await host_address.wait_for_new_node_ip(before))
            role_lifetime.stopping.set()

        async def stop(role_lifetime: Lifetime = role_lifetime) -> None:
            await roles.stopping.wait()
            role_lifetime.stopping.set()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(follow, master.master.address)
            nursery.start_soon(stop)
            await run_master(master, role_lifetime)
            nursery.cancel_scope.cancel()
        if roles.stopping.is_set() or not moved_to:
            return
        get_logger().warning("this host's address has changed", before=master.master.address, now=moved_to[0])
        master = _with_address(master, moved_to[0])
        await prepare(master)


def _with_address(master: MasterSettings, address: str) -> MasterSettings:
    return msgspec.structs.replace(master, master=msgspec.structs.replace(master.master, address=address))


def prepare(
    master: MasterSettings, worker: WorkerSettings, kubeconfig_path: Path, now: dt.datetime
) -> MergedKubeconfig:
    """Create the CA and the worker's identity if they are missing, and write the files that other commands read."""
    master_pki, worker_pki = Path(master.master.data_dir) / "pki", Path(worker.worker.data_dir) / "pki"
    own = authorities.load(master_pki)
    if own is None:
        own = authorities.Authorities(ca.create(now))
        files.save_authority(master_pki, own.current)
    trust = Trust(own, revocations.load(master_pki))
    identity = files.load_identity(worker_pki)
    if (
        identity is None
        or identity.ca_pem != own.bundle_pem
        or trust.is_revoked(certificates.as_peer(identity.certificate_pem))
    ):
        key = ca.new_key()
        subject = certificates.node(worker.worker.name)
        certificate_pem = certificates.issue(own.signer, key.public_key(), subject, trust.issue_time(subject.name, now))
        files.save_identity(worker_pki, files.TlsIdentity(own.bundle_pem, certificate_pem, ca.key_to_pem(key)))
    _save_settings(worker.worker.data_dir, worker)
    _save_settings(master.master.data_dir, master)
    admin, servers = certificates.admin(), kubeconfig.local_servers(master)
    issued_at = trust.issue_time(admin.name, now)
    document = kubeconfig.document(own.signer, admin, servers, issued_at, trusted_pem=own.bundle_pem)
    try:
        return merge_into_file(kubeconfig_path, document, lineage=own.lineage)
    except (ConfigError, OSError) as error:
        fallback = Path(master.master.data_dir) / "kubeconfig"
        get_logger().warning(
            "kubeconfig not changed", path=str(kubeconfig_path), reason=str(error), instead=str(fallback)
        )
        return merge_into_file(fallback, document, overwrite=True)


def _save_settings(data_dir: str, settings: MasterSettings | WorkerSettings) -> None:
    """Save a role's settings for commands on this host, including the `master init` that adopts this cluster."""
    comment = "Written by `orchestr8 up` at each start: what it runs with, not what to change."
    files.write_private(Path(data_dir) / UP_FILE, as_toml(comment, msgspec.to_builtins(settings)).encode())


class _Roles:
    """Combines the lifetimes of the roles: ready when all are ready, and one stop signal stops them all."""

    def __init__(self, lifetime: Lifetime, names: tuple[str, ...], at_ready: Callable[[], None]) -> None:
        self._lifetime = lifetime
        self._at_ready = at_ready
        self._lines = dict.fromkeys(names, "")
        self.stopping = lifetime.stopping

    def lifetime(self, name: str) -> Lifetime:
        def notify(**fields: str) -> None:
            if "STATUS" in fields:
                waiting = not all(self._lines.values())
                self._lines[name] = fields["STATUS"]
                line = "; ".join(filter(None, self._lines.values()))
                if waiting and all(self._lines.values()):
                    self._lifetime.ready(line)
                    self._at_ready()
                else:
                    self._lifetime.status(line)

        role_lifetime = Lifetime(notify)
        role_lifetime.stopping = self._lifetime.stopping
        role_lifetime.on_extend = self._lifetime.extend_stop
        return role_lifetime
