"""The modules that a master loads on first use, relative to the package orchestr8. See design/idle-cost.md.

Do not list code that every new leader runs, or that handles the loss of a node.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from pathlib import Path

import trio

from orchestr8.release.tree import running_tree
from orchestr8.util.deferred_imports import load_in_thread
from orchestr8.util.wakeup import next_tick
from orchestr8.version import VERSION

# Every master loads these once the cluster has an object of one of the kinds, so that a new leader already has them.
BY_KIND: dict[tuple[str, ...], tuple[str, ...]] = {
    ("CronJob", "Job"): (
        "api.workloads.job_validation",
        "api.workloads.schedule",
        "master.controllers.workloads.job_status",
    ),
    ("LoadedImage",): ("master.nodes.old_builds",),
    ("StatefulSet",): ("master.controllers.workloads.statefulset_pods",),
    ("HorizontalPodAutoscaler",): ("master.autoscaler.adapters", "master.autoscaler.decide"),
    ("ResourceQuota",): ("master.policy.namespace_limits.quota_usage",),
    ("ResourceClaim",): ("master.scheduler.devices.allocator", "master.scheduler.devices.results"),
    ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration", "ValidatingAdmissionPolicy"): (
        "master.apiserver.admission.hooks.validating_policies",
        "master.apiserver.admission.hooks.webhooks",
        "master.apiserver.remote_servers",
    ),
    ("Ingress", "Gateway.gateway.networking.k8s.io"): (
        "master.ingress.acme.certificate_orders",
        "master.ingress.acme.client",
        "master.ingress.acme.cluster_ca",
        "master.ingress.acme.dns01.process",
        "master.ingress.classic.auth_annotations",
        "master.ingress.classic.auth_services",
        "master.ingress.classic.guards",
        "master.ingress.classic.guests",
        "master.ingress.classic.nginx",
        "master.ingress.classic.sites",
        "master.ingress.gateway.claims",
        "master.ingress.gateway.isolation",
        "master.ingress.gateway.references",
        "master.ingress.gateway.rules",
        "master.ingress.proxy.backends",
        "master.ingress.proxy.frontends",
        "master.ingress.proxy.haproxy",
        "master.ingress.proxy.matches",
        "master.ingress.routes.backends",
        "master.ingress.routes.order",
    ),
    ("PersistentVolume", "PersistentVolumeClaim"): (
        "applications.databases.start_scripts",
        "master.apiserver.admission.pinned_workloads",
        "master.nodes.csi_grants",
        "master.nodes.csi_reports",
        "master.storage.access.lock_steps",
        "master.storage.backups.jobs",
        "master.storage.health.archives",
        "master.storage.provisioning.new_volumes",
        "master.storage.provisioning.volume_expansion",
        "master.storage.provisioning.volume_growth",
        "master.storage.purges",
        "master.storage.recovery.archiver",
        "master.storage.replication.arbiter",
        "master.storage.replication.state",
        "master.storage.rollback.automatic",
        "master.storage.rollback.runner",
        "master.storage.snapshots.jobs",
        "master.storage.transfer.manager",
        "master.storage.transfer.pending_restores",
        "master.storage.trash.survey",
    ),
    ("Application.ops.orchestr8.io",): (
        "master.applications.edits",
        "master.applications.reconcile",
        "master.sources.followed",
    ),
    ("Operation.ops.orchestr8.io",): (
        "api.custom.cel_rules",
        "api.operation_limits",
        "master.applications.release",
        "master.applications.undo",
        "master.applications.watch",
        "master.clones.operation",
        "master.databases.restore",
        "master.databases.upgrade",
        "master.drain.hosts",
        "master.drain.operation",
        "master.ingress.outages",
        "master.operations.declarations",
        "master.operations.failures",
        "master.rewind.operation",
        "master.status.operation_checks",
        "master.storage.transfer.move",
        "master.storage.transfer.restore",
        "master.whatif.restarts",
        "master.whatif.simulation",
    ),
}
# These serve requests, or background work that is not urgent.
ON_DEMAND = (
    "api.custom.rule_costs",
    "api.custom.structural",
    "api.machinery.jsonpath",
    "api.validation.newer_rules",
    "applications.rehearsal_options",
    "backup.cluster_repository",
    "backup.copies",
    "backup.restic.output",
    "backup.restore",
    "doctor.host",
    "doctor.report",
    "manifests.yaml_values",
    "master.access.oidc.login_client",
    "master.apiserver.admission.application_rollbacks",
    "master.apiserver.admission.applications",
    "master.apiserver.formats.protobuf",
    "master.apiserver.formats.protobuf_encoding",
    "master.apiserver.oidc_client",
    "master.apiserver.openapi_documents",
    "master.apiserver.verbs.certificates",
    "master.apiserver.verbs.computed",
    "master.apiserver.verbs.proxy.exchange",
    "master.apiserver.verbs.proxy.targets",
    "master.apiserver.verbs.streams.commands",
    "master.apiserver.verbs.streams.forward",
    "master.apiserver.verbs.streams.logs",
    "master.applications.preview",
    "master.applications.route",
    "master.clones.host_names",
    "master.clones.route",
    "master.cluster_backups.target",
    "master.dashboard.edit",
    "master.dashboard.files",
    "master.dashboard.live",
    "master.databases.route",
    "master.drain.route",
    "master.explain.route",
    "master.history.route",
    "master.history.workload_revisions",
    "master.hosts.builds",
    "master.hosts.images",
    "master.hosts.site_traffic",
    "master.hosts.usage_history",
    "master.ingress.host_route",
    "master.logs.fan_out",
    "master.metrics.objects",
    "master.notifications.delivery",
    "master.notifications.message",
    "master.notifications.responses",
    "master.notifications.webhooks",
    "master.operations.route",
    "master.rewind.route",
    "master.sources.followed",
    "master.sources.git",
    "master.sources.rendering",
    "master.sources.route",
    "master.sources.sync",
    "master.status.problems.causes",
    "master.storage.rollback.points_route",
    "master.storage.rollback.route",
    "master.storage.route",
    "master.storage.scratch",
    "master.storage.trash.earlier_data",
    "master.trust.clients",
    "master.upgrade.checks",
    "master.whatif.outcome",
    "master.whatif.replication",
    "master.whatif.scenarios",
    "master.whatif.volumes",
    "release.file",
    "release.keys",
)
_CHECK_SECONDS = 5.0
_PROJECT_FILE = Path(__file__).parents[2] / "pyproject.toml"


def deferred_modules() -> list[str]:
    """Return the modules to defer, which are none if an upgrade can replace their files.

    pip and dpkg replace files under a running master, and a module of another version may not fit those that are
    already loaded. The tree of an installed release is named after its version and never changes. A clone defers too,
    so that the tests cover what users run.
    """
    tree = running_tree()
    if not (tree.name == VERSION if tree else _PROJECT_FILE.exists()):
        return []
    return [f"orchestr8.{name}" for names in (*BY_KIND.values(), ON_DEMAND) for name in names]


async def load_used_features(list_kinds: Callable[[], Iterable[str]]) -> None:
    """Load the code for each kind soon after the cluster's first object of that kind. Return once all is loaded."""
    missing = {f"orchestr8.{name}": kinds for kinds, names in BY_KIND.items() for name in names}
    while missing := {name: kinds for name, kinds in missing.items() if name not in sys.modules}:
        present = set(list_kinds())
        for name, kinds in missing.items():
            if not present.isdisjoint(kinds):
                await load_in_thread(name)
        await trio.sleep_until(next_tick(_CHECK_SECONDS))
