"""Host resources that a master depends on. main.py supplies the real ones; simulations supply fakes."""

from __future__ import annotations

import datetime as dt
import random
from dataclasses import dataclass

from orchestr8.backup.protocols import BackupLocation
from orchestr8.doctor.exchange import Instruments
from orchestr8.master.audit.log import AuditLog
from orchestr8.master.ingress.acme import client as acme
from orchestr8.master.nodes.host_probes import Ping, WorkerProbe
from orchestr8.master.notifications.notifier import Deliver
from orchestr8.master.sources import git
from orchestr8.master.state.encryption import StateEncryption
from orchestr8.master.status.cluster_status import PortProbe
from orchestr8.master.status.problems.sources import CheckProgram
from orchestr8.master.status.reboot_check import Rebooter, RebootReason
from orchestr8.master.trust.keeper import TrustStorage
from orchestr8.raft.files.disk import Disk
from orchestr8.raft.files.encrypted import EncryptedDisk
from orchestr8.rpc.network import Network
from orchestr8.upgrade.inbox import UpgradeHost
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator


@dataclass(frozen=True, slots=True)
class MasterContext:
    """Host resources that a master depends on. Simulations replace all of them.

    ``written_at`` is when the on-disk log was last written before this master started.
    """

    network: Network
    disk: Disk
    clock: Clock
    names: NameGenerator
    rng: random.Random
    backups: BackupLocation | None = None  # None: backups are disabled
    written_at: dt.datetime | None = None
    web: acme.WebClient | None = None  # None: no ACME certificates are requested
    audit: AuditLog | None = None  # None: audit logging is disabled
    encryption: StateEncryption | None = None  # None: ``disk`` is unencrypted
    ping: Ping | None = None  # None: the hosts of unresponsive nodes are not pinged
    knock: PortProbe | None = None  # None: the other masters' API ports are not probed
    instruments: Instruments | None = None  # None: no host checks for `orchestr8 doctor`
    trust_storage: TrustStorage | None = None  # None: new CAs and revocations are kept only in memory
    inbox: UpgradeHost | None = None  # None: this master does not take part in `orchestr8 upgrade`
    read_commit: git.ReadCommit | None = None  # None: git sources are not synced
    deliver: Deliver | None = None  # None: no notifications are sent
    history: EncryptedDisk | None = None  # None: history only goes back as far as the watch window
    reboot_reason: RebootReason | None = None  # None: the host's updates are not checked
    rebooter: Rebooter | None = None  # None: the master cannot have its host rebooted
    probe_worker: WorkerProbe | None = None  # None: only a heartbeat shows that a host has finished booting
    check_program: CheckProgram = lambda name: ""
