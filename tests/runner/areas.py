"""The map from source files to the system tests and VM parts that aim at them.

``sources`` are paths or patterns below ``orchestr8/``, or below the repository's root if they begin with a slash.
``tests`` are below ``tests/``. A directory includes everything in it, and a file may belong to several areas.

A part runs more code than it aims at, because every cluster needs the store, the agent and so on. A change of an area
therefore ends the green result of every part, except those in ``unused_by``. List a part there only for a feature that
runs on request, and only if none of its tests requests it. A file outside `tests/` that is in no area counts as core.
"""

from __future__ import annotations

from typing import NamedTuple


class Area(NamedTuple):
    sources: str
    tests: str = ""
    vms: str = ""
    unused_by: str = ""


_WITHOUT_APPLICATIONS = (
    "demo network plugins podman-* vm-debian12 vm-testing vm-arm64 vm-replicated_faults vm-replicated_disks "
    "vm-replicated_load"
)
DOCUMENTS = "documents"  # a part depends only on the files of this area that its tests name


AREAS = {
    "core": Area(
        "*.py py.typed util api/*.py api/core api/encoding api/machinery master/state /requirements.lock",
        "bench cluster demo fleet install integration kubernetes simulation",
        "main_job",
    ),
    "store": Area(
        "raft store cli/hosts/masters",
        "simulation/raft simulation/replica simulation/restore simulation/cluster integration/raft cluster/raft "
        "cluster/faults cluster/test_masters.py cluster/test_membership.py cluster/test_without_quorum.py",
    ),
    "connections": Area(
        "rpc pki master/trust cli/access/certificates cli/hosts/setup/join.py cli/hosts/setup/enrollment.py "
        "cli/hosts/setup/token.py master/grants",
        "integration/rpc integration/pki simulation/cluster cluster/trust cluster/faults/test_versions.py demo "
        "cluster/test_bad_input.py cluster/test_bootstrap.py cluster/test_certificates.py",
    ),
    "master": Area("master/*.py", "simulation/advice simulation/cluster demo"),
    "api": Area(
        "api/access api/admission api/apply api/cel api/custom api/openapi api/patch api/validation api/cluster "
        "master/access master/apiserver master/audit master/policy master/dashboard/sessions.py",
        "kubernetes integration/api integration/master/apiserver cluster/test_a[dg]*.py cluster/clients/test_rbac.py "
        "cluster/clients/test_kubectl*.py cluster/streams cluster/trust/test_editor.py",
    ),
    "controllers": Area(
        "api/workloads master/autoscaler master/controllers master/scheduler master/whatif",
        "simulation/advice simulation/cluster kubernetes/test_controllers.py kubernetes/test_storage_scheduling.py "
        "cluster/clients/test_jobs.py cluster/clients/test_sets.py cluster/pods/test_controllers.py "
        "cluster/test_whatif.py demo",
    ),
    "nodes": Area(
        "master/drain master/nodes master/hosts worker/*.py worker/agent/masters worker/agent/node cli/hosts/nodes",
        "simulation/advice simulation/cluster integration/worker/*.py integration/cli/hosts/test_drain.py "
        "integration/worker/agent/node integration/master/test_reboot_check.py "
        "integration/master/test_worker_probe.py "
        "simulation/procedures/test_drain.py simulation/combinations cluster/test_hosts.py cluster/test_worker*.py",
        "main_job power slow_host",
    ),
    "agent": Area(
        "api/pods worker/agent/*.py worker/agent/pods",
        "integration/worker/agent/*.py simulation/cluster cluster/pods cluster/test_pod*.py "
        "cluster/test_static_pods.py cluster/test_workers.py",
        "main_job confinement resources power",
    ),
    "runtime": Area(
        "worker/runtime worker/agent/eviction worker/agent/host",
        "integration/worker/agent/host integration/worker/runtime cluster/runtime cluster/pressure "
        "cluster/test_pods.py cluster/streams",
        "main_job confinement resources slow_host",
    ),
    "network": Area(
        "api/network worker/dns worker/network master/controllers/network",
        "integration/worker/network cluster/names cluster/network cluster/policy cluster/services "
        "cluster/test_api_address.py cluster/test_ipv6_hosts.py cluster/test_overlay.py",
        "network ufw firewalld",
    ),
    "proxy": Area(
        "master/ingress master/controllers/network/request_holds.py master/state/site_dependencies.py",
        "integration/master/ingress simulation/combinations cluster/ingress cluster/test_traffic.py",
        "main_job",
    ),
    "migrations": Area(
        "master/migrations",
        "install simulation/cluster/test_upgrade.py simulation/cluster/test_migrations.py cluster/test_backups.py "
        "integration/cli/data cluster/data/test_release_fixtures.py",
    ),
    "certificates": Area("master/ingress/acme cli/access/certificates", "install/test_dns_certificates.py"),
    "releases": Area(
        "master/applications applications/starter cli/applications/*.py cli/applications/deploy "
        "cli/applications/rollouts",
        "simulation/operations simulation/procedures simulation/combinations integration/cli/applications "
        "cluster/test_*deploy*.py "
        "cluster/test_app_releases.py cluster/test_released_applications.py cluster/test_released_data.py "
        "cluster/data/test_updates.py fleet",
        unused_by=_WITHOUT_APPLICATIONS,
    ),
    "sleep": Area("master/sleep", "simulation/combinations cluster/data/test_sleep.py fleet"),
    "operations": Area(
        "master/operations cli/objects/operations applications/*.py manifests/*.py master/status/operation_checks.py",
        "simulation/operations simulation/procedures simulation/combinations integration/cli/applications "
        "integration/manifests cluster/test_*deploy*.py cluster/test_app_releases.py cluster/test_released_*.py "
        "cluster/data/test_updates.py fleet",
    ),
    "images": Area(
        "api/images cli/applications/builds cli/data/image_distribution.py master/builds worker/agent/images",
        "cluster/test_small_disk.py "
        "integration/master/test_builds_route.py cluster/images cluster/test_deploy.py install/test_dockerfiles.py",
    ),
    "sources": Area(
        "master/sources cli/applications/source*.py",
        "integration/master/sources cluster/test_push.py "
        "cluster/test_push_compose.py cluster/test_sources.py "
        "install/test_sources.py fleet",
        unused_by=_WITHOUT_APPLICATIONS,
    ),
    "outbound": Area(
        "outbound", "integration/outbound integration/master/sources cluster/test_push*.py cluster/test_sources.py"
    ),
    "compose": Area(
        "compose cli/applications/compose",
        "integration/compose integration/cli/applications/test_mirror.py kubernetes/test_compose.py "
        "simulation/procedures/test_compose.py cluster/test_compose.py cluster/data/test_from_docker.py fleet",
        unused_by=_WITHOUT_APPLICATIONS,
    ),
    "volumes": Area(
        "api/storage master/storage master/volume_rules master/operations master/node_restore cli/data/volumes "
        "worker/agent/storage worker/agent/volumes worker/agent/host/volumes",
        "simulation/operations simulation/replication integration/master/storage integration/worker/agent/volumes "
        "integration/cli/data cluster/volumes cluster/data/test_[rst]*.py "
        "cluster/data/test_confinement.py cluster/data/test_continuous.py cluster/data/test_lost.py "
        "cluster/test_full_disk.py simulation/procedures simulation/combinations fleet",
        "storage nfs full_disk replicated",
    ),
    "backups": Area(
        "backup master/cluster_backups cli/data/backups cli/exports cli/hosts/setup/*restore*.py "
        "cli/hosts/setup/*drill*.py master/drill.py master/policy/drill_pods.py outbound/drill.py "
        "worker/network/drill.py applications/held_data.py master/exports",
        "integration/backup integration/cli/data simulation/restore cluster/test_backups.py "
        "cluster/data/test_drill.py cluster/data/test_replaced_keys.py cluster/data/test_restore.py "
        "cluster/data/test_locked_backups.py cluster/data/test_schedule.py fleet",
    ),
    "databases": Area(
        "master/clones master/databases applications/databases cli/applications/databases cli/data/clone.py",
        "integration/applications simulation/operations integration/master/clones "
        "integration/cli/applications/test_database.py cluster/test_clones.py "
        "cluster/data/test_clone.py cluster/data/test_databases.py cluster/data/test_upgrade.py "
        "cluster/ingress/test_combinations.py simulation/procedures/test_volumes.py cluster/data/test_dumps.py "
        "integration/applications/databases cluster/data/test_superuser.py simulation/combinations fleet "
        "simulation/procedures/test_copies.py cluster/plugins/test_database_backups.py",
        unused_by=_WITHOUT_APPLICATIONS.replace(" plugins", ""),
    ),
    "plugins": Area(
        "api/devices worker/grpc worker/agent/plugins",
        "cluster/plugins cluster/pods/test_devices.py kubernetes/test_device_allocation.py",
    ),
    "rewind": Area(
        "master/past cli/objects/operations/rewind.py cli/applications/rollouts",
        "simulation/procedures/test_rewind.py simulation/combinations cluster/data/test_rewind.py fleet",
        unused_by="demo clients cluster faults kubernetes network other-haproxy podman-* vm-*",
    ),
    "diagnostics": Area(
        "doctor master/explain master/history master/logs master/metrics master/notifications master/status "
        "cli/hosts/monitoring worker/agent/deleted_logs.py",
        "simulation/advice integration/master/notifications integration/cli/hosts/test_monitoring.py "
        "cluster/monitoring cluster/test_doctor.py cluster/test_history.py cluster/test_merged_logs.py",
    ),
    "dashboard": Area(
        "dashboard master/dashboard cli/access/dashboard.py",
        "cluster/dashboard",
        unused_by="demo procedures clients data faults fleet network plugins podman-* vm-*",
    ),
    "cli": Area(
        "client cli/*.py cli/*/__init__.py cli/access cli/objects cli/options cli/output cli/transport cli/hosts/shell",
        "integration/cli integration/client simulation/advice cluster/clients/test_cli*.py",
    ),
    "installation": Area(
        "distributions release upgrade master/upgrade cli/hosts/*.py cli/hosts/firewall cli/hosts/local "
        "cli/hosts/remote cli/hosts/setup cli/hosts/upgrade /bundle /systemd /hatch_build.py /constraints.txt",
        "install integration/cli/hosts integration/release integration/test_build_version.py "
        "simulation/cluster/test_upgrade.py",
        "main_job uninstall debian12",
    ),
    "packaging": Area("/pyproject.toml", "install/test_wheel.py"),
    "readme": Area("/README.md /docs/examples", "install/test_readme.py demo"),
    "tutorial": Area("/docs/guide/tutorial.md", "install/test_tutorial.py"),
    "setup": Area("/Makefile /.ci/packages /tests/downloads.py /tests/kubernetes/install.py"),
    DOCUMENTS: Area("/docs /*.md /LICENSE /.ci/run /.github /.gitattributes /.gitignore"),
}
