"""Write the manifests and the README with which an exported application runs on plain Kubernetes. Pure."""

from __future__ import annotations

import copy
import textwrap
from collections.abc import Iterator, Sequence
from shlex import quote

from orchestr8.api.well_known import DNS_ALIASES
from orchestr8.applications.clone_variables import pod_template
from orchestr8.applications.databases.engines import POSTGRES
from orchestr8.applications.databases.objects import Database
from orchestr8.applications.hosts import ingress_hosts
from orchestr8.applications.objects import INGRESS_CLASS, REUSE_CONNECTIONS, USE_CLUSTER_CA, Document, annotations_of
from orchestr8.applications.update import CLAIM
from orchestr8.cli.exports.directory import CHECKSUMS, ExportIndex, dump_file, volume_file
from orchestr8.cli.exports.portable import database_of, image_fields, pod_specs
from orchestr8.util.terminal_text import sanitized

BASE, LOADERS, DATABASES, APPLICATION = (
    f"kubernetes/{each}.yaml" for each in ("1-base", "2-volume-loaders", "3-databases", "4-application")
)
_LOADER_IMAGE = "docker.io/library/debian:stable-slim"  # it has GNU tar
_TAR = "tar -xpf - --numeric-owner --xattrs --xattrs-include='*' --acls"
_PSQL = "psql -Xq -U app -v ON_ERROR_STOP=1 --single-transaction -f -"
_MARIADB = (
    "sh -c 'MYSQL_PWD=$DATABASE_PASSWORD mariadb -S /tmp/mariadb.sock -u app --binary-mode --max-allowed-packet=1G app'"
)
_WIDTH = 100


def kubernetes_files(index: ExportIndex, objects: Sequence[Document]) -> dict[str, list[Document]]:
    """Return the manifests by file. The files are applied in order, with the data loaded in between."""
    files: dict[str, list[Document]] = {BASE: [], LOADERS: [], DATABASES: [], APPLICATION: []}
    for each in map(_for_kubernetes, objects):
        is_running = pod_template(each) is not None or each["kind"] in ("Ingress", "HorizontalPodAutoscaler")
        files[BASE if not is_running else DATABASES if database_of(each) else APPLICATION].append(each)
    files[LOADERS] = [_loader(index)] if index.volumes else []
    return {name: documents for name, documents in files.items() if documents}


def readme(index: ExportIndex, objects: Sequence[Document]) -> str:
    state = "" if index.is_stopped else " The application kept running, so later writes are not included."
    blocks = [
        f"# The application {index.application}",
        f"Exported from the namespace {index.namespace} on {index.exported_at:%Y-%m-%d at %H:%M} UTC.{state}",
        "**This directory contains unencrypted passwords, keys and data. Keep it private.** To check that it is "
        f"complete, run `sha256sum -c {CHECKSUMS}` in it. Run the other commands there too.",
        *(["\n".join(f"- Warning: {sanitized(each)}." for each in index.warnings)] if index.warnings else []),
        "## On orchestr8",
        _code(["orchestr8 import ."]),
        "## On Kubernetes",
        *_kubernetes_steps(index, objects),
    ]
    wrapped = (each if "\n" in each else textwrap.fill(each, _WIDTH, break_on_hyphens=False) for each in blocks)
    return "\n\n".join(wrapped) + "\n"


def _for_kubernetes(document: Document) -> Document:
    """ReadWriteOncePod needs a CSI driver, and stopSignal a feature gate."""
    result = copy.deepcopy(document)
    if result["kind"] == CLAIM:
        result["spec"]["accessModes"] = [each.removesuffix("Pod") for each in result["spec"]["accessModes"]]
    elif result["kind"] == "Ingress" and result["spec"].get("ingressClassName") == INGRESS_CLASS:
        del result["spec"]["ingressClassName"]
    for container in (each for pod in pod_specs([result]) for each in pod["containers"]):
        container.get("lifecycle", {}).pop("stopSignal", None)
        if not container.get("lifecycle"):
            container.pop("lifecycle", None)
    return result


def _loader(index: ExportIndex) -> Document:
    """One pod mounts all claims, so that those which a workload needs together are on one node."""
    volumes = {f"volume-{number}": claim for number, claim in enumerate(index.volumes)}
    container = {
        "name": "loader",
        "image": _LOADER_IMAGE,
        "command": ["sleep", "infinity"],
        "volumeMounts": [{"name": name, "mountPath": f"/volumes/{claim}"} for name, claim in volumes.items()],
    }
    spec = {
        "containers": [container],
        "volumes": [{"name": name, "persistentVolumeClaim": {"claimName": claim}} for name, claim in volumes.items()],
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": 1,
    }
    metadata = {"name": "volume-loader", "namespace": index.namespace}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def _kubernetes_steps(index: ExportIndex, objects: Sequence[Document]) -> Iterator[str]:
    kubectl = f"kubectl -n {index.namespace}"
    yield "Apply the files one at a time, in this order, so that nothing starts before its data is in place."
    if index.images:
        yield (
            "No registry has these images. Load the OCI archives on every node as below (on k3s, with `k3s ctr`). Or "
            "push each with `skopeo copy oci-archive:FILE docker://REGISTRY/NAME:TAG`, and change its name in the "
            "manifests."
        )
        yield _code([f"ctr -n k8s.io images import {each.file}  # {sanitized(each.name)}" for each in index.images])
    if pulled := {holder[field] for holder, field in image_fields(objects)} - {each.name for each in index.images}:
        yield f"The nodes must be able to pull {', '.join(f'`{sanitized(each)}`' for each in sorted(pulled))}."
    yield "Create the namespace, Secrets, Services and claims. The claims use the default storage class."
    yield _code([f"kubectl apply --server-side -f {BASE}"])
    if index.volumes:
        yield "Unpack the files with their owners and modes. The pod for that runs as root."
        unpack = (
            f"{kubectl} exec -i volume-loader -- {_TAR} -C /volumes/{quote(each)} <{quote(volume_file(each))}"
            for each in index.volumes
        )
        wait = f"{kubectl} wait --for condition=Ready pod/volume-loader --timeout 10m"
        yield _code([f"kubectl apply -f {LOADERS}", wait, *unpack, f"kubectl delete -f {LOADERS}"])
    if databases := [found for each in objects if each["kind"] == "Deployment" and (found := Database.of(each))]:
        yield "Start the databases, and load their dumps. Only the user `postgres` can create some extensions."
        yield _code([f"kubectl apply -f {DATABASES}", *_database_commands(index, databases, kubectl)])
    yield "Start the application."
    yield _code([f"kubectl apply -f {APPLICATION}"])
    yield from _differences(objects)


def _database_commands(index: ExportIndex, databases: Sequence[Database], kubectl: str) -> Iterator[str]:
    for each in databases:
        yield f"{kubectl} rollout status deploy/{each.name}"
        if each.name in index.databases and each.claim not in index.volumes:
            client = _PSQL if each.engine_name == POSTGRES else _MARIADB
            yield f"{kubectl} exec -i deploy/{each.name} -- {client} <{dump_file(each.name)}"


def _differences(objects: Sequence[Document]) -> Iterator[str]:
    ingresses = [each for each in objects if each["kind"] == "Ingress"]
    if hosts := sorted({host for each in ingresses for host in ingress_hosts(each)}):
        yield (
            f"Then point the DNS records of {', '.join(hosts)} at the default Ingress controller. Kubernetes neither "
            "issues nor renews certificates: use a tool such as cert-manager."
        )
    keys = {key for each in ingresses for key in annotations_of(each) if key.startswith("ingress.orchestr8.io/")}
    if keys := keys - {REUSE_CONNECTIONS, USE_CLUSTER_CA}:
        yield (
            f"**Other Ingress controllers ignore {', '.join(f'`{each}`' for each in sorted(keys))}.** Configure their "
            "equivalents before you move the DNS records."
        )
    if any(DNS_ALIASES in annotations_of(each) for each in objects):
        yield f"Kubernetes does not resolve the names in the annotation `{DNS_ALIASES}`: use the Services' own names."
    yield "Kubernetes does not back up the data, grow the volumes or run release commands."


def _code(lines: Sequence[str]) -> str:
    return "\n".join(("```", *lines, "```"))
