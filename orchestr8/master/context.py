"""Declare what a master needs of its host: main.py gathers the real parts, simulations their own."""

from __future__ import annotations

import datetime as dt
import random
from dataclasses import dataclass

from orchestr8.backup.protocols import BackupLocation
from orchestr8.clock import Clock
from orchestr8.doctor.exchange import Instruments
from orchestr8.master.acme.client import WebClient
from orchestr8.master.audit_log import AuditLog
from orchestr8.master.cluster_status import PortProbe
from orchestr8.master.encryption import StateEncryption
from orchestr8.master.nodes.host_probes import Ping
from orchestr8.master.notifications.delivery import Deliver
from orchestr8.master.sources.git import ReadCommit
from orchestr8.master.trust.keeper import KeyFolder
from orchestr8.names import NameGenerator
from orchestr8.raft.files.disk import Disk
from orchestr8.raft.files.encrypted import EncryptedDisk
from orchestr8.rpc.network import Network
from orchestr8.upgrade.inbox import HostEnd


@dataclass(frozen=True, slots=True)
class MasterContext:
    """Holds what a master needs of its host. Simulation replaces every part.

    ``written_at``: when the log on the disk was written last, before this master started.
    """

    network: Network
    disk: Disk
    clock: Clock
    names: NameGenerator
    chance: random.Random
    backups: BackupLocation | None = None  # None: this master keeps no backups
    written_at: dt.datetime | None = None
    web: WebClient | None = None  # None: nobody outside is asked for certificates
    audit: AuditLog | None = None  # None: no request is put on record
    encryption: StateEncryption | None = None  # None: ``disk`` is in the clear
    ping: Ping | None = None  # None: silent nodes' hosts are not probed
    knock: PortProbe | None = None  # None: the other masters' API ports are not probed
    instruments: Instruments | None = None  # None: no host is checked for `orchestr8 doctor`
    key_folder: KeyFolder | None = None  # None: new CAs and revocations are only in memory
    inbox: HostEnd | None = None  # None: this master takes no part in `orchestr8 upgrade`
    read_commit: ReadCommit | None = None  # None: no git source is run
    deliver: Deliver | None = None  # None: nobody is notified of problems
    history: EncryptedDisk | None = None  # None: the history reaches only as far back as watches do
