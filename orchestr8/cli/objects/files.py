"""File options: reading files, resolving their objects against the cluster, and explaining errors in them."""

from __future__ import annotations

import re
import sys
import unicodedata
from collections.abc import Callable, Iterable
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

import click

from orchestr8.cli.output.failures import Failure, failure
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.util import text_files

if TYPE_CHECKING:
    from orchestr8.client.manifests import Manifest

F = TypeVar("F", bound=Callable[..., Any])
_STEP = r"\[|[^.\[\]]+(?=[.\[]|\Z)"  # one step of spec.containers[0].image: an index or a field name
_UNKNOWN = r"\.(\S+): field not declared in schema"
_TYPE = r"(\S+): expected ([\w ]+), got (\w+)"
_QUOTED = {
    "integer": "a number, without quotes",
    "number": "a number, without quotes",
    "boolean": "true or false, without quotes",
}
_MAX_TEXT_BYTES = 1 << 20


class PlacedManifest(NamedTuple):
    """A manifest with its resolved resource and namespace. ``namespace`` is "" for cluster-scoped kinds."""

    manifest: Manifest
    item: ResourceRef
    namespace: str

    @property
    def document(self) -> dict[str, Any]:
        """Return the object as written, with its namespace filled in."""
        if not self.namespace:
            return self.manifest.document
        metadata = {**self.manifest.document["metadata"], "namespace": self.namespace}
        return {**self.manifest.document, "metadata": metadata}

    @property
    def path(self) -> str:
        """Return the object's API path, or that of its collection if it has no name (``generateName``)."""
        return self.item.resource.path(self.namespace or None, self.item.name)


def with_file_options(
    *, required: bool = False, help_text: str = "Manifest file, directory or URL, or - for stdin."
) -> Callable[[F], F]:
    """Add -f, -R and -k to a command, which receives ``sources`` and ``recursive`` for ``manifests.read``.

    The command must resolve objects one at a time, because an earlier object may define a later one's kind.
    """

    def with_options(command: F) -> F:
        command = click.option("-R", "--recursive", is_flag=True, help="Read directories recursively.")(command)
        command = click.option(
            "-k", "--kustomize", metavar="DIR", expose_value=False, callback=_suggest_kubectl, hidden=True
        )(command)
        return click.option(
            "-f", "--filename", "sources", multiple=True, required=required, metavar="FILE", help=help_text
        )(command)

    return with_options


def ignore_apply_flags(command: F) -> F:
    """Accept the flags of kubectl that are always on here."""
    for flag in ("--server-side", "--force-conflicts"):
        command = click.option(flag, is_flag=True, expose_value=False, hidden=True)(command)
    return command


def place(cluster: Cluster, manifest: Manifest) -> PlacedManifest:
    """Resolve a manifest's resource and namespace.

    Raises ManifestError if the kind is unknown or the namespace conflicts with -n.
    """
    from orchestr8.client.manifests import ManifestError  # imported late: `get pods` does not need it

    resource = cluster.by_kind(manifest.api_version, manifest.kind)
    if resource is None:
        raise ManifestError(manifest.where, _unknown_kind_message(cluster, manifest))
    if any(mark in manifest.name for mark in "/%") or manifest.name in (".", ".."):
        raise ManifestError(
            manifest.where, f"metadata.name {manifest.name!r} is invalid: it must not be . or .., or contain / or %"
        )
    item = ResourceRef(resource, manifest.name)
    if not resource.namespaced:
        return PlacedManifest(manifest, item, "")
    if manifest.namespace and cluster.explicit_namespace not in (None, manifest.namespace):
        raise ManifestError(
            manifest.where,
            f"the object's namespace {manifest.namespace!r} does not match -n {cluster.explicit_namespace}: use -n "
            f"{manifest.namespace}, or omit -n",
        )
    return PlacedManifest(manifest, item, manifest.namespace or cluster.namespace)


def manifest_failure(manifest: Manifest, error: Orchestr8Error) -> Failure:
    """Return the Failure for an object that the API rejected, including its file and line."""
    from orchestr8.client.manifests import ManifestError

    if isinstance(error, ManifestError):
        return failure(error)
    if isinstance(error, BadRequest):  # the cause can only be an invalid field or type in the manifest
        return failure(ManifestError(manifest.where, explain_message(manifest.document, error.message)))
    return failure(error, where=manifest.where)


def _unknown_kind_message(cluster: Cluster, manifest: Manifest) -> str:
    resources, kind, version = cluster.catalogue().resources, manifest.kind, manifest.api_version
    hint = ""
    if served := [each.api_version for each in resources if each.kind == kind]:
        hint = f"; it serves {', '.join(served)}"
    elif same_version := [each.kind for each in resources if each.api_version == version]:
        similar = nearest(kind, same_version)
        hint = f"; did you mean {similar}?" if similar else ""
    elif "." in version:
        hint = "; apply the CustomResourceDefinition of this kind first"
    return f"the cluster does not serve {kind} in {version}{hint}"


def _suggest_kubectl(context: click.Context, _: click.Parameter, directory: str | None) -> None:
    if directory is not None:
        verb = context.info_name
        raise Failure(
            "orchestr8 does not build kustomizations, but kubectl does",
            f"orchestr8 kubectl kustomize {quote(directory)} | orchestr8 {verb} -f -",
            exit_code=2,
        )


def explain_message(document: dict[str, Any], message: str) -> str:
    """Reword errors about unknown fields and wrong types. Return any other message unchanged."""
    explanations = []
    for path in re.findall(_UNKNOWN, message):
        similar = nearest_field(document, path)
        explanations.append(f'unknown field "{path}"' + (f", did you mean {similar}?" if similar else ""))
    for path, expected, got in re.findall(_TYPE, message):
        if expected == "string" and got in _QUOTED:
            explanations.append(f"{path} must be a string: put it in quotes")
        elif got == "string" and expected in _QUOTED:
            explanations.append(f"{path} must be {_QUOTED[expected]}")
        else:
            explanations.append(f"{path}: expected {expected}, got {got}")
    return "; ".join(explanations) or message


def nearest(word: str, candidates: Iterable[str]) -> str:
    """Return the candidate most similar to ``word``, or "" if none is close. Ignore case and character width."""
    import difflib  # imported late: it takes a millisecond and is only needed for typos

    plain = {each.lower(): each for each in candidates}
    close = difflib.get_close_matches(unicodedata.normalize("NFKC", word).strip().lower(), plain, n=1)
    return plain[close[0]] if close else ""


def nearest_field(document: dict[str, Any], path: str) -> str:
    """Suggest a field of a built-in kind for a misspelt path such as ``spec.containers[0].imagePulPolicy``."""
    from orchestr8.api import kinds  # imported late: every command loads this module, but few need the models
    from orchestr8.api.machinery.shape import Shape, members

    shape: Shape | None = Shape(form="object", cls=kinds.model_of(document))
    *parents, name = re.findall(_STEP, path)
    for step in parents:
        if shape is None:
            return ""
        member = members(shape).get(step)
        shape = member.shape if member is not None else shape.item
    return nearest(name, members(shape)) if shape is not None else ""


def read_text(path: str) -> str:
    """Read a text file, for use as a click option type. ``-`` reads stdin, or one line of it on a terminal."""
    try:
        with click.open_file(path, "rb") as file:
            typed = path == "-" and sys.stdin.isatty()
            return text_files.decode(file.readline() if typed else file.read(_MAX_TEXT_BYTES))
    except OSError as error:
        raise click.BadParameter(f"{path}: {error.strerror}") from error
    except ValueError as error:
        raise click.BadParameter(f"{path}: {error}") from error


def read_bytes(path: str) -> bytes:
    """Read a file. Raises BadRequest."""
    try:
        return Path(path).read_bytes()
    except OSError as error:
        raise BadRequest(f"{path}: {error.strerror}") from error
