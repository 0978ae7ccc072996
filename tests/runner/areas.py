"""The map from source files to the system tests and VM parts that a change of them needs.

``sources`` are paths or patterns below ``orchestr8/``, or below the repository's root if they begin with a slash.
``tests`` are below ``tests/``. A directory includes everything in it, and a file may belong to several areas.
"""

from __future__ import annotations

from typing import NamedTuple


class Area(NamedTuple):
    sources: str
    tests: str = ""
    vms: str = ""


AREAS = {
    "core": Area(
        "*.py py.typed util api/*.py api/core api/encoding api/machinery master/state /requirements.lock",
        "bench cluster demo fleet install integration kubernetes simulation",
        "main_job",
    ),
    "store": Area(
        "raft store",
        "simulation/raft simulation/replica simulation/restore simulation/cluster integration/raft cluster/raft "
        "cluster/faults cluster/test_masters.py cluster/test_membership.py cluster/test_without_quorum.py",
    ),
    "connections": Area(
        "rpc pki master/trust cli/verbs/cert.py cli/verbs/join.py cli/host/enrollment.py cli/verbs/token.py",
        "integration/rpc integration/pki simulation/cluster cluster/trust cluster/faults/test_versions.py demo "
        "cluster/test_bad_input.py cluster/test_bootstrap.py cluster/test_certificates.py",
    ),
    "master": Area("master/*.py", "simulation/advice simulation/cluster demo"),
    "api": Area(
        "api/access api/admission api/apply api/cel api/custom api/openapi api/patch api/validation api/cluster "
        "master/access master/apiserver master/audit master/policy",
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
        "master/drain master/nodes master/hosts worker/*.py worker/agent/masters worker/agent/node cli/verbs/drain.py",
        "simulation/advice simulation/cluster integration/worker/*.py integration/cli/verbs/test_drain.py "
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
        "master/ingress master/controllers/network/request_holds.py",
        "integration/master/ingress simulation/combinations cluster/ingress cluster/test_traffic.py",
        "main_job",
    ),
    "certificates": Area("master/ingress/acme cli/verbs/cert_dns.py", "install/test_dns_certificates.py"),
    "releases": Area(
        "master/applications master/operations cli/deployment cli/app_releases.py cli/release_source.py "
        "cli/verbs/deploy.py cli/verbs/expose.py cli/verbs/rollback.py applications/*.py manifests/*.py "
        "master/status/operation_checks.py",
        "simulation/operations simulation/procedures simulation/combinations integration/cli/test_app_releases.py "
        "integration/manifests integration/cli/verbs/test_deploy*.py cluster/test_*deploy*.py "
        "cluster/test_app_releases.py cluster/test_released_applications.py cluster/test_released_data.py "
        "cluster/data/test_updates.py fleet",
    ),
    "images": Area(
        "api/images cli/builds cli/verbs/image.py master/builds worker/agent/images",
        "cluster/test_small_disk.py "
        "integration/master/test_builds_route.py cluster/images cluster/test_deploy.py install/test_dockerfiles.py",
    ),
    "git sources": Area(
        "master/sources outbound cli/sources.py cli/verbs/source.py",
        "integration/master/sources integration/outbound cluster/test_push.py "
        "cluster/test_push_compose.py cluster/test_sources.py "
        "install/test_sources.py fleet",
    ),
    "compose": Area(
        "compose cli/from_docker cli/objects/compose_release.py cli/verbs/compose.py",
        "integration/compose integration/cli/from_docker kubernetes/test_compose.py "
        "simulation/procedures/test_compose.py cluster/test_compose.py cluster/data/test_from_docker.py fleet",
    ),
    "volumes": Area(
        "api/storage master/storage master/volume_rules master/operations cli/volumes worker/agent/storage "
        "worker/agent/volumes worker/agent/host/volumes",
        "simulation/operations simulation/replication integration/master/storage integration/worker/agent/volumes "
        "integration/cli/verbs/test_volume_*.py cluster/volumes cluster/data/test_[rst]*.py "
        "cluster/data/test_confinement.py simulation/procedures simulation/combinations fleet",
        "storage nfs replicated",
    ),
    "backups": Area(
        "backup master/cluster_backups cli/backup_operations.py cli/verbs/backup*.py cli/verbs/init_restore.py",
        "integration/backup simulation/restore cluster/test_backups.py cluster/data/test_restore.py "
        "cluster/data/test_schedule.py fleet",
    ),
    "databases": Area(
        "master/clones master/databases applications/databases cli/databases cli/verbs/clone.py cli/verbs/database.py",
        "integration/applications "
        "simulation/operations integration/master/clones integration/cli/verbs/test_database.py cluster/test_clones.py "
        "cluster/data/test_clone.py cluster/data/test_databases.py cluster/data/test_upgrade.py "
        "cluster/ingress/test_combinations.py simulation/procedures/test_volumes.py cluster/data/test_dumps.py "
        "integration/applications/databases cluster/data/test_superuser.py simulation/combinations fleet",
    ),
    "plugins": Area(
        "api/devices worker/grpc worker/agent/plugins",
        "cluster/plugins cluster/pods/test_devices.py kubernetes/test_device_allocation.py",
    ),
    "rewind": Area(
        "master/rewind",
        "simulation/procedures/test_rewind.py simulation/combinations cluster/data/test_rewind.py fleet",
    ),
    "diagnostics": Area(
        "doctor master/explain master/history master/logs master/metrics master/notifications master/status "
        "cli/monitoring worker/agent/deleted_logs.py",
        "simulation/advice integration/master/notifications integration/cli/verbs/test_monitoring.py "
        "cluster/monitoring cluster/test_doctor.py cluster/test_history.py cluster/test_merged_logs.py",
    ),
    "dashboard": Area("dashboard master/dashboard", "cluster/dashboard"),
    "cli": Area(
        "client cli/*.* cli/display cli/login cli/objects cli/shell cli/transport cli/verbs",
        "integration/cli integration/client simulation/advice cluster/clients/test_cli*.py",
    ),
    "installation": Area(
        "distributions release upgrade master/upgrade cli/host cli/remote cli/verbs/init*.py cli/verbs/*install.py "
        "cli/verbs/host_setup.py cli/verbs/upgrade.py cli/verbs/cluster.py "
        "/bundle /systemd /hatch_build.py /constraints.txt",
        "install integration/cli/host integration/cli/remote integration/release integration/test_build_version.py "
        "simulation/cluster/test_upgrade.py",
        "main_job uninstall debian12",
    ),
    "packaging": Area("/pyproject.toml", "install/test_wheel.py"),
    "readme": Area("/README.md /docs/examples", "install/test_readme.py demo"),
    "tutorial": Area("/docs/guide/tutorial.md", "install/test_tutorial.py"),
    "docs and tooling": Area("/docs /*.md /LICENSE /Makefile /.ci /.github /.gitignore"),
}
