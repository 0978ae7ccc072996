"""The `export` command, which writes objects to one manifest file, or an application with its data to a directory."""

from __future__ import annotations

import os
import re
import stat
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import click

from orchestr8.api.cluster import settings
from orchestr8.api.storage.volume import DISK_CLASS, LOCAL_CLASS
from orchestr8.cli.exports.application_export import application_objects
from orchestr8.cli.exports.export_directory import export_directory, require_administrator
from orchestr8.cli.exports.manifest_file import render_export, sort_key
from orchestr8.cli.exports.omissions import without_own_credentials, without_replaced_values
from orchestr8.cli.objects.workloads.applications import APPLICATIONS, read_application
from orchestr8.cli.options.arguments import defaults_to_all_namespaces
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.transport.cluster import CLONES_PATH, Cluster, ResourceRef
from orchestr8.client.resources import Resource
from orchestr8.errors import Forbidden
from orchestr8.manifests import export as portable
from orchestr8.manifests.user_fields import Document
from orchestr8.master.state.record_keys import SOURCE_PREFIX
from orchestr8.pki.files import write_private_chunks

_BUILT_IN_CLASSES = {"storageClassName": (LOCAL_CLASS, DISK_CLASS), "ingressClassName": ("orchestr8",)}


@defaults_to_all_namespaces
@click.command(
    epilog="""\b
Examples:
  orchestr8 export cluster.yaml                    # Export everything
  orchestr8 export cluster.yaml --for-kubernetes   # Export for use with Kubernetes
  orchestr8 export app/shop shop/                  # One application with its images and data
  orchestr8 export app/shop shop/ --stop           # The same, as the last step of a move
  orchestr8 export app/shop shop.yaml              # Only the objects of one application
  orchestr8 export shop.yaml -n shop --no-secrets  # Export one namespace, safe for Git

Load the result with `orchestr8 import`. For Kubernetes, use --for-kubernetes, or see the README in the directory.
"""
)
@click.argument("file", metavar="FILE | app/NAME")
@click.argument("app_file", required=False, metavar="[FILE | DIRECTORY/]")
@click.option("--no-secrets", is_flag=True, help="Omit Secrets.")
@click.option(
    "--for-kubernetes",
    is_flag=True,
    help="Omit the cluster settings, the names of orchestr8's built-in classes, and the cluster's own credentials, "
    "such as git logins and alert channels.",
)
@click.option("--stop", is_flag=True, help="With a directory: stop the application first, and leave it stopped.")
@click.option("--include-shared", is_flag=True, help="With a directory: include data that other applications use too.")
@with_cluster
def export(
    cluster: Cluster,
    file: str,
    app_file: str | None,
    no_secrets: bool,
    for_kubernetes: bool,
    stop: bool,
    include_shared: bool,
) -> None:
    """Export objects, or an application with its data.

    Objects are written in the order in which they can be applied. Use - as FILE for standard output. Objects created by
    controllers, volume data and loaded images are not exported. Secrets are exported unencrypted.

    With app/NAME, export that application, its databases and the objects that they use, by default to standard output.
    The objects of other applications are left out, and so are the cluster's own credentials.

    With app/NAME and a directory that is empty or ends in a slash, also export the built images, the volumes as tar
    files and the databases as dumps. That needs an administrator.
    """
    app = None
    if named := re.fullmatch(r"app(?:lication)?s?/([a-z0-9-]+)", file):
        app, file = read_application(cluster, ResourceRef(APPLICATIONS, named[1])), app_file or "-"
    elif app_file is not None:
        raise click.UsageError("specify either FILE, or app/NAME and FILE")
    if app is not None and (file.endswith("/") or (file != "-" and Path(file).is_dir())):
        if no_secrets:
            raise click.UsageError("--no-secrets needs a FILE, because the data in a directory is as secret")
        require_administrator(cluster, "export")
        found = (_manifest(each, False) for each in _documents(cluster, app.namespace, False))
        export_directory(cluster, app, [*filter(None, found)], Path(file), stop=stop, include_shared=include_shared)
        return
    if stop or include_shared:
        raise click.UsageError("--stop and --include-shared need app/NAME and a directory, such as shop/")
    if file != "-" and Path(file).exists() and not Path(file).is_file():
        raise Failure(f"{file} is not a regular file", "specify a file, or - for standard output", 2)
    manifests = []
    for document in _documents(cluster, app.namespace if app else cluster.explicit_namespace, no_secrets):
        if (manifest := _manifest(document, for_kubernetes)) is not None:
            manifests.append(manifest)
        elif (name := document["metadata"]["name"]).startswith(SOURCE_PREFIX):
            source = name.removeprefix(SOURCE_PREFIX).replace(".", "/")
            printing.print_warnings([f"skipped Git source {source}, which uses one user's permissions; add it again"])
    if app is not None:
        manifests, warnings = application_objects(app.name, manifests)
        printing.print_warnings(warnings)
        if app.spec.source.git:
            printing.print_warnings(
                ["the export does not follow the branch: run `orchestr8 deploy URL` after the import"]
            )
    manifests = without_replaced_values(manifests)
    if app is not None or for_kubernetes:
        manifests = without_own_credentials(cluster, manifests)
    manifests.sort(key=sort_key)
    kinds = [portable.built_in_kind(each) for each in manifests]
    secrets, claims = kinds.count("Secret"), kinds.count("PersistentVolumeClaim")
    chunks = (text.encode() for text in render_export(manifests, has_secrets=secrets > 0))
    if file == "-":
        _print(chunks, is_private=secrets > 0)
    else:
        write_private_chunks(Path(file), chunks)
    click.echo(f"exported {printing.format_count(len(manifests), 'object')}", err=True)
    if secrets:
        count = printing.format_count(secrets, "Secret")
        printing.print_warnings([f"the export contains {count} in plain text: protect it, or use --no-secrets"])
    if claims:
        count = printing.format_count(claims, "claim")
        advice = "to include it, specify a directory" if app else "see `orchestr8 volume backup --help`"
        printing.print_warnings([f"the export contains {count} but no volume data: {advice}"])


def _documents(cluster: Cluster, namespace: str | None, no_secrets: bool) -> Iterator[Document]:
    """Yield the objects of every kind that users create, each in its preferred version."""
    resources = dict[tuple[str, str], Resource]()
    for resource in cluster.catalogue(fresh=True).resources:
        kind = portable.built_in_kind({"apiVersion": resource.api_version, "kind": resource.kind})
        is_wanted = kind not in portable.RECORD_KINDS and not (no_secrets and kind == "Secret")
        is_inside = namespace is None or resource.namespaced
        if is_wanted and is_inside and {"create", "list"} <= set(resource.verbs):
            resources.setdefault((resource.group, resource.plural), resource)
    if namespace is not None:
        yield cluster.api.get(cluster.find("namespaces").path(name=namespace))
    copies = cluster.api.get(CLONES_PATH)["items"] if namespace is None else ()
    temporary = {each["name"] for each in copies if each.get("preview") or each.get("rehearsal")}
    for resource in resources.values():
        field = "name" if resource.plural == "namespaces" else "namespace"
        try:
            yield from (
                each for each in cluster.list(resource, namespace) if each["metadata"].get(field) not in temporary
            )
        except Forbidden as error:
            if namespace is None:
                raise Forbidden(
                    f"{error.message}; use -n to export the objects that you can read in one namespace"
                ) from error
            printing.print_warnings([f"skipped {resource.plural}, which you are not allowed to list"])


def _manifest(document: Document, for_kubernetes: bool) -> Document | None:
    """Return the manifest to export for an object, or None to skip it."""
    if "deletionTimestamp" in document["metadata"] or portable.is_created_by_cluster(document):
        return None
    if portable.has_run(document) or portable.is_temporary(document):
        return None
    kind = portable.built_in_kind(document)
    if kind == "ClusterSettings":
        changed = portable.as_manifest(settings.without_defaults(document))
        return changed if changed.get("spec") and not for_kubernetes else None
    manifest = portable.as_manifest(document)
    if kind and for_kubernetes:
        spec = manifest.get("spec") or {}
        for each in (spec, *(claim["spec"] for claim in spec.get("volumeClaimTemplates") or ())):
            for field, own in _BUILT_IN_CLASSES.items():
                if each.get(field) in own:
                    del each[field]  # the target cluster's default class is used instead
    return manifest


def _print(chunks: Iterator[bytes], *, is_private: bool) -> None:
    """Write to standard output. If that is a regular file and ``is_private`` is set, change its mode to 0600."""
    with suppress(OSError):
        if is_private and stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode):
            os.fchmod(sys.stdout.fileno(), 0o600)
    for chunk in chunks:
        click.echo(chunk, nl=False)
