"""The large features that a master imports on first use, so that it starts sooner and an unused one takes no memory.

Controllers and the scheduler are never among them, because a new leader must handle the loss of a node immediately.
"""

from __future__ import annotations

import importlib
from pathlib import Path

from orchestr8.release.tree import running_tree
from orchestr8.version import VERSION

MODULES = (
    "orchestr8.master.applications.edits",
    "orchestr8.master.applications.form_route",
    "orchestr8.master.applications.preview",
    "orchestr8.master.applications.route",
    "orchestr8.master.applications.site_checks",
    "orchestr8.master.clones.route",
    "orchestr8.master.dashboard.edit",
    "orchestr8.master.dashboard.live",
    "orchestr8.master.databases.route",
    "orchestr8.master.drain.route",
    "orchestr8.master.explain.route",
    "orchestr8.master.exports.route",
    "orchestr8.master.history.route",
    "orchestr8.master.hosts.builds",
    "orchestr8.master.node_restore.route",
    "orchestr8.master.notifications.delivery",
    "orchestr8.master.operation_types",
    "orchestr8.master.past.route",
    "orchestr8.master.past.site_route",
    "orchestr8.master.sleep.keeper",
    "orchestr8.master.sleep.route",
    "orchestr8.master.sources.rendering",
    "orchestr8.master.storage.access.orphaned_locks",
    "orchestr8.master.storage.backups.continuous.jobs",
    "orchestr8.master.storage.backups.jobs",
    "orchestr8.master.storage.recovery.archiver",
    "orchestr8.master.storage.route",
    "orchestr8.master.storage.snapshots.jobs",
    "orchestr8.master.storage.transfer.pending_restores",
    "orchestr8.master.storage.trash.earlier_data",
    "orchestr8.master.whatif.releases",
)
_PROJECT_FILE = Path(__file__).parents[2] / "pyproject.toml"


def import_if_replaceable() -> None:
    """Import the features now if pip or dpkg can replace their files, because two versions may not fit together.

    The tree of an installed binary is named after its version and never changes. A clone is treated like that tree, so
    that the tests cover what most users run.
    """
    tree = running_tree()
    if not (tree.name == VERSION if tree else _PROJECT_FILE.exists()):
        for name in MODULES:
            importlib.import_module(name)
