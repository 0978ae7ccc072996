"""Write what people made in a cluster into one file of manifests, for `orchestr8 export`."""

from __future__ import annotations

import datetime as dt
import os
import stat
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import click

from orchestr8.api import portable, yaml_values
from orchestr8.api.authored import Document
from orchestr8.api.cluster import settings
from orchestr8.api.storage.volume import LOCAL_CLASS
from orchestr8.cli import output
from orchestr8.cli.cluster import Cluster, with_cluster
from orchestr8.cli.failures import Failure
from orchestr8.client.resources import Resource
from orchestr8.errors import Forbidden
from orchestr8.master.sources.record import PREFIX as _SOURCE
from orchestr8.pki.files import write_private_pieces

# By these lines `import` tells a whole file from one that was cut short.
FIRST_LINE, LAST_LINE = "# orchestr8 export", "# end of the export"
_OWN_CLASSES = {"storageClassName": LOCAL_CLASS, "ingressClassName": "orchestr8"}


@click.command(
    epilog="""\b
Examples:
  orchestr8 export cluster.yaml                       everything; elsewhere: orchestr8 import cluster.yaml
  orchestr8 export cluster.yaml --for-kubernetes      there also: kubectl apply -f cluster.yaml
  orchestr8 export shop.yaml -n shop --no-secrets     one namespace, fit for git
"""
)
@click.argument("file", metavar="FILE")
@click.option("--no-secrets", is_flag=True, help="Leave out Secrets.")
@click.option(
    "--for-kubernetes", is_flag=True, help="Leave out this cluster's settings and the names of its own classes."
)
@with_cluster
def export(cluster: Cluster, file: str, no_secrets: bool, for_kubernetes: bool) -> None:
    """Write all objects that people made into one file, in an order in which they apply. FILE may be -.

    Left out is what controllers and the cluster make by themselves. The data of claims and loaded images are not in
    the file. Secrets are, readable by anybody who gets it.
    """
    if file != "-" and Path(file).exists() and not Path(file).is_file():
        raise Failure(f"{file} is no regular file", "name a file, or - for standard output", 2)
    manifests = []
    for document in _documents(cluster, no_secrets):
        if (manifest := _manifest(document, for_kubernetes)) is not None:
            manifests.append(manifest)
        elif (name := document["metadata"]["name"]).startswith(_SOURCE):
            source = name.removeprefix(_SOURCE).replace(".", "/")
            output.print_warnings([f"left out: the git source {source}, which acts in one user's name; add it again"])
    manifests.sort(key=_order)
    kinds = [portable.built_in_kind(each) for each in manifests]
    secrets, claims = kinds.count("Secret"), kinds.count("PersistentVolumeClaim")
    pieces = (text.encode() for text in _texts(manifests, has_secrets=secrets > 0))
    if file == "-":
        _print(pieces, is_private=secrets > 0)
    else:
        write_private_pieces(Path(file), pieces)
    click.echo(f"exported {output.format_count(len(manifests), 'object')}", err=True)
    if secrets:
        count = output.format_count(secrets, "Secret")
        output.print_warnings([f"it holds {count} in the clear: keep it as you keep passwords, or use --no-secrets"])
    if claims:
        count = output.format_count(claims, "claim")
        output.print_warnings([f"it holds {count}, but not the data: copy those with `orchestr8 volume backup`"])


def _documents(cluster: Cluster, no_secrets: bool) -> Iterator[Document]:
    """Yield the objects of every kind that people create, each in its preferred version."""
    namespace, resources = cluster.namespace_asked, dict[tuple[str, str], Resource]()
    for resource in cluster.catalogue(fresh=True).resources:
        kind = portable.built_in_kind({"apiVersion": resource.api_version, "kind": resource.kind})
        is_wanted = kind not in portable.RECORD_KINDS and not (no_secrets and kind == "Secret")
        is_inside = namespace is None or resource.namespaced
        if is_wanted and is_inside and {"create", "list"} <= set(resource.verbs):
            resources.setdefault((resource.group, resource.plural), resource)
    if namespace is not None:
        yield cluster.api.get(cluster.find("namespaces").path(name=namespace))
    for resource in resources.values():
        try:
            yield from cluster.list(resource, namespace)
        except Forbidden as error:
            if namespace is None:
                raise Forbidden(f"{error.message}; -n exports what you may read of one namespace") from error
            output.print_warnings([f"left out: {resource.plural}, which you may not list"])


def _manifest(document: Document, for_kubernetes: bool) -> Document | None:
    """Return the object as it goes into the file, or None if it does not."""
    if "deletionTimestamp" in document["metadata"] or portable.is_made_by_cluster(document):
        return None
    if portable.has_run(document):
        return None
    kind = portable.built_in_kind(document)
    if kind == "ClusterSettings":
        changed = portable.as_manifest(settings.without_defaults(document))
        return changed if changed.get("spec") and not for_kubernetes else None
    manifest = portable.as_manifest(document)
    if kind and for_kubernetes:
        spec = manifest.get("spec") or {}
        for each in (spec, *(claim["spec"] for claim in spec.get("volumeClaimTemplates") or ())):
            for field, own in _OWN_CLASSES.items():
                if each.get(field) == own:
                    del each[field]  # the other cluster's default class takes its place
    return manifest


def _order(manifest: Document) -> tuple[int, str, str, str, str]:
    metadata = manifest["metadata"]
    names = manifest["kind"], manifest["apiVersion"], metadata.get("namespace", ""), metadata["name"]
    return portable.apply_order(manifest), *names


def _texts(manifests: list[Document], *, has_secrets: bool) -> Iterator[str]:
    yield f"{FIRST_LINE} of {dt.datetime.now(dt.UTC):%Y-%m-%d %H:%M} UTC\n"
    if has_secrets:
        yield "# THIS FILE HOLDS SECRETS, not encrypted.\n"
    for manifest in manifests:
        yield f"---\n{yaml_values.dump(manifest)}"
    yield f"{LAST_LINE}\n"


def _print(pieces: Iterator[bytes], *, is_private: bool) -> None:
    """Write to standard output; a file that the shell has opened for it gets mode 0600 if it ``is_private``."""
    with suppress(OSError):
        if is_private and stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode):
            os.fchmod(sys.stdout.fileno(), 0o600)
    for piece in pieces:
        click.echo(piece, nl=False)
