"""Import an exported application with its images and data.

    check everything -> images -> Secrets, claims, Services -> files and databases -> workloads -> Ingresses

Objects are only ever created, and each records its import, so a repeated import continues where the last one ended. A
claim is marked until it has its data, and only such a claim is ever filled.
"""

from __future__ import annotations

import copy
import shlex
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

import click

from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.api.pods import pod_security
from orchestr8.api.storage import volume as storage
from orchestr8.api.validation import syntax
from orchestr8.applications import clone
from orchestr8.applications.boundary import Ref, outline_of, referenced_names
from orchestr8.applications.clone_variables import pod_template
from orchestr8.applications.databases.objects import DATABASE_LABEL, Database
from orchestr8.applications.hosts import ingress_hosts
from orchestr8.applications.names import digest
from orchestr8.applications.objects import Document, annotations_of, host_problem, normalize_host, set_annotation
from orchestr8.applications.update import CLAIM
from orchestr8.cli.applications.databases.dumps import DumpTransfer
from orchestr8.cli.data.volumes.backups import note_left_out
from orchestr8.cli.data.volumes.tar_files import LocalArchive
from orchestr8.cli.data.volumes.transfer import plan_file_restore, send_archive
from orchestr8.cli.exports import renaming
from orchestr8.cli.exports.directory import CONFLICT, OBJECTS, StoredExport, dump_file, volume_file
from orchestr8.cli.exports.export_directory import require_administrator
from orchestr8.cli.exports.images import ImageImport
from orchestr8.cli.exports.portable import (
    AWAITS_DUMP,
    IMPORTED_FROM,
    KINDS,
    database_of,
    image_fields,
    pod_specs,
    ref_of,
)
from orchestr8.cli.exports.renaming import ImportPlace, Renaming
from orchestr8.cli.exports.validation import check_manifests, read_manifests
from orchestr8.cli.objects.operations.rollout_waits import wait_rolled_out
from orchestr8.cli.objects.site import HttpsSite, wait_for_sites
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import DENIED, INVALID_MANIFEST, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.http import MERGE
from orchestr8.client.resources import with_query
from orchestr8.manifests.export import apply_order, built_in_kind
from orchestr8.manifests.manifest_text import Manifest
from orchestr8.util.terminal_text import sanitized

_ROLLING_KINDS = ("Deployment", "StatefulSet", "DaemonSet")
_SHAREABLE_KINDS = ("Secret", "ConfigMap", "ServiceAccount")
_DATABASE_SECONDS = 900.0
_NAMES_SHOWN = 5


class ImportOptions(NamedTuple):
    name: str = ""
    host: str = ""
    allows_host_access: bool = False
    wait_seconds: float = 0.0
    dry_run: bool = False


def import_directory(cluster: Cluster, path: Path, options: ImportOptions) -> None:
    if options.name and (problem := syntax.label_1035(options.name)):
        raise Failure(f"--name: {problem}", exit_code=2)
    if options.host and (problem := host_problem(options.host)):
        raise Failure(f"--host: {problem}", exit_code=2)
    export = StoredExport(path)
    require_administrator(cluster, "import")
    cluster.namespace = cluster.explicit_namespace or export.index.namespace
    work = _Import(cluster, export, options._replace(host=normalize_host(options.host)))
    work.check()
    if options.dry_run:
        work.describe()
        return
    try:
        work.run()
    except BaseException:
        echo("The import is not finished. Run the same command again to continue it.", err=True)
        raise


class _Import:
    """Creating this object and ``check`` change nothing."""

    def __init__(self, cluster: Cluster, export: StoredExport, options: ImportOptions) -> None:
        self._cluster, self._export, self._options, index = cluster, export, options, export.index
        old = ImportPlace(index.namespace, index.application, index.project)
        name = options.name or old.name
        new = ImportPlace(cluster.namespace, name, old.project and (old.project if name == old.name else name))
        self._mark = f"{index.id}-{digest([name, options.host])}"
        self._live = {
            ref_of(each): each for kind in KINDS for each in cluster.list(cluster.find(kind.lower()), new.namespace)
        }
        self._namespace, documents = self._read_documents()
        imported = {ref for ref, each in self._live.items() if self._is_imported(each)}
        reused = {ref_of(each) for each in documents if _is_same_input(each, self._live.get(ref_of(each)))}
        self._images = [ImageImport(cluster, each, old, new) for each in index.images]
        names = renaming.choose_names(documents, old, new, self._live.keys() - imported - reused, imported)
        hosts = renaming.choose_hosts(documents, old, options.host) if options.host else {}
        self._plan = Renaming(old, new, names, hosts, {each.image.name: each.name for each in self._images})
        self._objects = renaming.rename_objects(documents, self._plan, lambda: cluster.random_bytes(16).hex())
        self._objects.sort(key=apply_order)
        self._new = [each for each in self._objects if ref_of(each) not in self._live]
        self._tar_files = {self._plan.name_of(CLAIM, each): volume_file(each) for each in index.volumes}
        dumps = {self._plan.name_of("Deployment", each): dump_file(each) for each in index.databases}
        servers = filter(None, (Database.of(each) for each in self._objects if each["kind"] == "Deployment"))
        self._dumps = {
            each: dumps[each.name] for each in servers if each.name in dumps and each.claim not in self._tar_files
        }
        self._tar_files = {k: v for k, v in self._tar_files.items() if self._awaits(k, storage.AWAITS_RESTORE)}
        self._dumps = {k: v for k, v in self._dumps.items() if self._awaits(k.claim, AWAITS_DUMP)}
        self._archives: dict[str, LocalArchive] = {}
        self._prepare_new_objects()

    # -- checking -------------------------------------------------------------------------------------

    def check(self) -> None:
        """Raises Failure."""
        if self._options.host and not any(map(ingress_hosts, self._of_kind(self._objects, "Ingress"))):
            raise Failure("the exported application has no host name to replace", "omit --host", 2)
        self._check_conflicts()
        self._check_selectors()
        self._check_no_writers()
        self._check_host_access()
        self._check_references()
        if self._options.host and (held := self._held_hosts()):
            raise Failure(f"{held[0]} is already in use, so nothing was changed", "choose another --host", CONFLICT)
        where = str(self._export.path / OBJECTS)
        check_manifests(self._cluster, [Manifest(where, each) for each in (*self._namespace, *self._new)], True)
        images = [each for each in self._images if each.needs_file]
        self._export.verify([*(each.image.file for each in images), *self._dumps.values()])
        for each in images:
            each.check(self._export.path / each.image.file)
        self._archives = {claim: self._export.open_archive(name) for claim, name in self._tar_files.items()}

    def describe(self) -> None:
        for each in self._new:
            echo(f"{ref_of(each)} would be created in {self._cluster.namespace}")
        printing.print_warnings(f"{each} is in use, so it would not be served yet" for each in self._held_hosts())
        echo("the export is complete and can be imported; nothing changed (dry run)")

    def _read_documents(self) -> tuple[list[Document], list[Document]]:
        """Return the Namespace if it must be created, and the other objects."""
        cluster, source = self._cluster, str(self._export.path / OBJECTS)
        documents = [each.document for each in read_manifests(self._export.read_objects(), source)[0]]
        if foreign := [each for each in documents if built_in_kind(each) not in (*KINDS, "Namespace")]:
            raise Failure(f"{source}: an application cannot contain {ref_of(foreign[0])}", exit_code=INVALID_MANIFEST)
        exported = (each["metadata"].get("labels", {}) for each in self._of_kind(documents, "Namespace"))
        labels = {key: text for each in exported for key, text in each.items() if key.startswith(pod_security.PREFIX)}
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": cluster.namespace, "labels": labels}}
        selector = f"metadata.name={cluster.namespace}"
        exists = any(cluster.list(cluster.find("namespaces"), None, fieldSelector=selector))
        return [] if exists else [namespace], [each for each in documents if each["kind"] != "Namespace"]

    def _is_imported(self, live: Document) -> bool:
        return annotations_of(live).get(IMPORTED_FROM) == self._mark and "deletionTimestamp" not in live["metadata"]

    def _awaits(self, claim: str, annotation: str) -> bool:
        live = self._live.get(Ref(CLAIM, claim))
        return live is None or annotation in annotations_of(live)

    def _prepare_new_objects(self) -> None:
        classes = self._cluster.list(self._cluster.find("storageclasses"), None)
        defaults = [each for each in classes if annotations_of(each).get(storage.DEFAULT_CLASS) == "true"]
        is_own = defaults and all(each["provisioner"].startswith("orchestr8.io/") for each in defaults)
        for each in self._new:
            set_annotation(each, IMPORTED_FROM, self._mark)
        for claim in self._of_kind(self._new, CLAIM):
            name = claim["metadata"]["name"]
            set_annotation(claim, storage.AWAITS_RESTORE, "latest" if name in self._tar_files else "")
            set_annotation(claim, AWAITS_DUMP, "true" if any(each.claim == name for each in self._dumps) else "")
            if not is_own:  # a tar file cannot be written to the volume of a CSI driver
                claim["spec"]["storageClassName"] = storage.LOCAL_CLASS
        for holder, field in image_fields(self._new):
            policy = "imagePullPolicy" if field == "image" else "pullPolicy"
            if holder[field] in self._plan.images.values() and holder.get(policy) == "Always":
                holder[policy] = "IfNotPresent"

    def _check_conflicts(self) -> None:
        pairs = ((each, self._live.get(ref_of(each))) for each in self._objects)
        taken = [new for new, live in pairs if live and not self._is_imported(live) and not _is_same_input(new, live)]
        if not taken:
            return
        names = ", ".join(str(ref_of(each)) for each in taken[:_NAMES_SHOWN]) + (
            ", ..." if taken[_NAMES_SHOWN:] else ""
        )
        hint = "choose another namespace with -n" + ("" if self._plan.old.project else ", or another --name")
        if any(IMPORTED_FROM in annotations_of(self._live[ref_of(each)]) for each in taken):
            hint += ". To continue an earlier import, use the same export, --name and --host"
        message = f"namespace {self._cluster.namespace} already has {names}, and an import overwrites nothing"
        raise Failure(message, hint, CONFLICT)

    def _check_selectors(self) -> None:
        """Otherwise requests, or commands such as `exec`, would reach the other application's pods."""
        others = [each for each in self._live.values() if not self._is_imported(each)]
        if shared := renaming.find_shared_pods(self._new, others):
            message = f"{shared[0]} would select the pods of {shared[1]}, so nothing was changed"
            raise Failure(message, "choose another namespace with -n", CONFLICT)

    def _check_no_writers(self) -> None:
        """After an interrupted import, a user may have deployed an application that writes to its claims."""
        filled = {Ref(CLAIM, each) for each in self._tar_files}
        filled |= {each for server in self._dumps for each in (Ref(CLAIM, server.claim), Ref("Secret", server.name))}
        for ref, each in self._live.items():
            if not database_of(each) and (used := filled & outline_of(each).uses):
                hint = f"delete {ref} first, or choose another namespace with -n"
                raise Failure(f"{ref} already uses {min(used)}, whose data the import would replace", hint, CONFLICT)

    def _check_host_access(self) -> None:
        for each in () if self._options.allows_host_access else self._new:
            if (template := copy.deepcopy(pod_template(each))) is None:
                continue
            clone.detach_from_host(template["spec"])
            if problems := list(clone.host_access(template)):
                message = f"{ref_of(each)} could change data outside its volumes, because it uses {', '.join(problems)}"
                raise Failure(message, "if you trust it on this cluster's nodes, add --allow-host-access", DENIED)

    def _check_references(self) -> None:
        """Only the exported objects have been renamed, so any other name may mean a stranger's object."""
        own = {*map(ref_of, self._objects), Ref("ServiceAccount", "default")}
        for ref in sorted({each for pod in pod_specs(self._new) for each in referenced_names(pod)} - own):
            if ref.kind == CLAIM and ref in self._live:
                message = f"the application would write to {ref}, which is not part of the export"
                raise Failure(message, "choose another namespace with -n", CONFLICT)
            state = "uses the existing one" if ref in self._live else "may not start until you create it"
            printing.print_warnings([f"{ref} is not part of the export, so the application {state}"])

    def _held_hosts(self) -> list[str]:
        """Return the host names that another application serves."""
        own = {each["metadata"]["name"] for each in self._of_kind(self._objects, "Ingress")}
        hosts = dict.fromkeys(host for each in self._of_kind(self._new, "Ingress") for host in ingress_hosts(each))
        reports = ((host, HttpsSite(self._cluster, host).report()) for host in hosts)
        return [host for host, report in reports if report["taken"] or report["problems"].keys() - own]

    # -- importing ------------------------------------------------------------------------------------

    def run(self) -> None:
        last = ("Ingress", "HorizontalPodAutoscaler")
        running = [each for each in self._new if pod_template(each) is not None or each["kind"] in last]
        printing.print_warnings(sanitized(f"the export said: {each}") for each in self._export.index.warnings)
        self._create(self._namespace)
        for image in self._images:
            image.load(self._export.path / image.image.file)
        self._create(each for each in self._new if each not in running)
        # A server that will get a dump starts empty, so it can do so while the files are sent.
        empty = [each for each in running if database_of(each) in {server.name for server in self._dumps}]
        self._create(empty)
        self._fill_volumes()
        self._create(each for each in running if database_of(each) and each not in empty)
        for database, name in self._dumps.items():
            self._load_dump(database, self._export.path / name)
        self._wait_for(filter(database_of, self._objects), _DATABASE_SECONDS)
        self._create(each for each in running if not database_of(each) and each["kind"] != "Ingress")
        if self._options.wait_seconds:
            self._wait_for((each for each in self._objects if not database_of(each)), self._options.wait_seconds)
        held = self._held_hosts()
        if not held:
            self._serve_hosts()
        self._print_summary(held)

    def _create(self, documents: Iterable[Document]) -> None:
        for each in documents:
            path = self._cluster.find(each["kind"].lower()).path(self._cluster.namespace)
            self._cluster.api.request("POST", with_query(path, {"fieldValidation": "Strict", "import": True}), each)
            echo(f"{ref_of(each)} created")

    def _fill_volumes(self) -> None:
        """All files go to one node, because a pod needs its volumes together."""
        node = ""
        for claim, archive in self._archives.items():
            node = node or self._choose_node(claim)
            note_left_out(send_archive(self._cluster, claim, archive, node))
            echo(f"{Ref(CLAIM, claim)} filled from {self._tar_files[claim]}")

    def _choose_node(self, claim: str) -> str:
        """Return the node of an earlier attempt, or else the cluster's choice if the pods can run there."""
        own = (
            self._live.get(ref_of(each), {}) for each in self._of_kind(self._objects, CLAIM) if not database_of(each)
        )
        if earlier := next(filter(None, (annotations_of(each).get(storage.SELECTED_NODE) for each in own)), ""):
            return str(earlier)
        wanted = {key: text for pod in pod_specs(self._objects) for key, text in pod.get("nodeSelector", {}).items()}
        nodes = self._cluster.list(self._cluster.find("nodes"), None)
        usable = (each for each in nodes if document_is_ready(each) and not each["spec"].get("unschedulable"))
        fitting = [each["metadata"]["name"] for each in usable if wanted.items() <= each["metadata"]["labels"].items()]
        best = str(plan_file_restore(self._cluster, claim, "")["node"])
        return best if best in fitting or not fitting else str(fitting[0])

    def _load_dump(self, database: Database, path: Path) -> None:
        cluster = self._cluster
        self._wait_for((each for each in self._objects if database_of(each) == database.name), _DATABASE_SECONDS)
        pods = cluster.list(cluster.find("pods"), cluster.namespace, labelSelector=f"{DATABASE_LABEL}={database.name}")
        if not any(document_is_ready(each) and "deletionTimestamp" not in each["metadata"] for each in pods):
            hint = f"orchestr8 why deploy/{shlex.quote(database.name)} -n {cluster.namespace}"
            raise Failure(f"database {database.name} is not ready", hint)
        is_repeated = Ref("Deployment", database.name) in self._live  # an earlier attempt may have loaded a part
        DumpTransfer(cluster, database).import_dump(path, replace=is_repeated, yes=True)
        claim = cluster.path(ResourceRef(cluster.find("persistentvolumeclaims"), database.claim))
        cluster.api.request("PATCH", claim, {"metadata": {"annotations": {AWAITS_DUMP: None}}}, content_type=MERGE)

    def _wait_for(self, documents: Iterable[Document], seconds: float) -> None:
        for kind, name in (ref_of(each) for each in documents if each["kind"] in _ROLLING_KINDS):
            item = ResourceRef(self._cluster.find(kind.lower()), name)
            wait_rolled_out(self._cluster, item, self._cluster.namespace, seconds)

    def _serve_hosts(self) -> None:
        """An Ingress without labels may restrict a path of the application's own one, so it comes first."""
        ingresses = sorted(self._of_kind(self._new, "Ingress"), key=lambda each: "labels" in each["metadata"])
        sites = {
            ref_of(each).name: [HttpsSite(self._cluster, host) for host in ingress_hosts(each)]
            for each in ingresses
            if "labels" in each["metadata"] and each["spec"].get("tls")
        }
        for host in [host for each in ingresses for host in ingress_hosts(each)][:1]:
            HttpsSite(self._cluster, host).enable_ingress()
        self._create(ingresses)
        deadline = self._cluster.clock.monotonic_seconds() + self._options.wait_seconds
        is_running = all(each["spec"].get("replicas") != 0 for each in self._of_kind(self._objects, "Deployment"))
        for name, each in sites.items() if self._options.wait_seconds and is_running else ():
            wait_for_sites(each, name, deadline)

    def _print_summary(self, held: list[str]) -> None:
        index, new = self._export.index, self._plan.new
        echo(f"app/{new.name} is imported in {new.namespace}, with its data of {index.exported_at:%Y-%m-%d %H:%M} UTC")
        if held:
            echo(f"It does not serve {', '.join(held)} yet, because another application does. To move the names:")
            for command in self._release_commands(held):
                click.echo(f"  {command}")
            echo("Then repeat this import at once. It will only create the Ingress.")
        if git := index.git:
            words = [git.url, f"--name={new.project or new.name}", *([f"--branch={git.branch}"] if git.branch else [])]
            words += [f"--path={git.path}"] if git.path else []
            echo("It does not follow its branch yet. To do so, add your login and build options to:")
            click.echo(sanitized(f"  orchestr8 deploy {shlex.join(words)} -n {new.namespace}"))

    def _release_commands(self, held: list[str]) -> Iterator[str]:
        for each in self._cluster.list(self._cluster.find("ingresses"), None):
            if not set(held).isdisjoint(ingress_hosts(each)):
                yield f"orchestr8 delete ingress {shlex.quote(ref_of(each).name)} -n {each['metadata']['namespace']}"

    @staticmethod
    def _of_kind(documents: Iterable[Document], kind: str) -> list[Document]:
        return [each for each in documents if each["kind"] == kind]


def _is_same_input(new: Document, live: Document | None) -> bool:
    """Return whether an object without an owner, such as a pull secret, already exists with the same content."""
    if (
        live is None
        or new["kind"] not in _SHAREABLE_KINDS
        or "labels" in live["metadata"]
        or "labels" in new["metadata"]
    ):
        return False
    return all(new.get(each) == live.get(each) for each in (new.keys() | live.keys()) - {"metadata"})
