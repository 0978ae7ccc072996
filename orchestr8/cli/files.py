"""Read files that options name, find where their objects belong in the cluster, and explain their mistakes."""

from __future__ import annotations

import re
import sys
import unicodedata
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

import click

from orchestr8 import text_files
from orchestr8.cli.cluster import Cluster, ResourceRef
from orchestr8.cli.failures import Failure, failure
from orchestr8.errors import BadRequest, Orchestr8Error

if TYPE_CHECKING:
    from orchestr8.client.manifests import Manifest

F = TypeVar("F", bound=Callable[..., Any])
_STEP = r"\[|[^.\[\]]+(?=[.\[]|\Z)"  # a step of spec.containers[0].image: an item, or a field's name
_UNKNOWN = r"\.(\S+): field not declared in schema"
_TYPE = r"(\S+): expected ([\w ]+), got (\w+)"
_QUOTED = {
    "integer": "a number, without quotes",
    "number": "a number, without quotes",
    "boolean": "true or false, without quotes",
}
_BYTES = 1 << 20


class PlacedManifest(NamedTuple):
    """Hold one object of a file and where it belongs. ``namespace`` is "" for a kind that has none."""

    manifest: Manifest
    item: ResourceRef
    namespace: str

    @property
    def document(self) -> dict[str, Any]:
        """Return the object as the file has it, with its namespace."""
        if not self.namespace:
            return self.manifest.document
        metadata = {**self.manifest.document["metadata"], "namespace": self.namespace}
        return {**self.manifest.document, "metadata": metadata}

    @property
    def path(self) -> str:
        """Return the API path of the object; for one without a name (``generateName``) that of its collection."""
        return self.item.resource.path(self.namespace or None, self.item.name)


def with_file_options(*, required: bool = False, help_text: str = "File, folder, address or -.") -> Callable[[F], F]:
    """Add -f, -R and -k to a verb, which gets ``sources`` and ``recursive`` for ``manifests.read``.

    The verb must place one object after another, because an earlier one may define the kind of a later one.
    """

    def with_options(command: F) -> F:
        command = click.option("-R", "--recursive", is_flag=True, help="Include everything below folders.")(command)
        command = click.option(
            "-k", "--kustomize", metavar="FOLDER", expose_value=False, callback=_name_kubectl, hidden=True
        )(command)
        return click.option(
            "-f", "--filename", "sources", multiple=True, required=required, metavar="FILE", help=help_text
        )(command)

    return with_options


def place(cluster: Cluster, manifest: Manifest) -> PlacedManifest:
    """Find where an object belongs.

    Raises ManifestError for an unknown kind, and for a namespace that contradicts -n.
    """
    from orchestr8.client.manifests import ManifestError  # loaded here because `get pods` does not need it

    resource = cluster.by_kind(manifest.api_version, manifest.kind)
    if resource is None:
        raise ManifestError(manifest.where, _unknown_kind(cluster, manifest))
    if any(mark in manifest.name for mark in "/%") or manifest.name in (".", ".."):
        raise ManifestError(
            manifest.where, f"metadata.name {manifest.name!r}: a name is no path, / and % are not in it"
        )
    item = ResourceRef(resource, manifest.name)
    if not resource.namespaced:
        return PlacedManifest(manifest, item, "")
    if manifest.namespace and cluster.namespace_asked not in (None, manifest.namespace):
        raise ManifestError(
            manifest.where,
            f"the namespace of the object, {manifest.namespace!r}, does not match -n {cluster.namespace_asked}: "
            f"say -n {manifest.namespace}, or leave -n out",
        )
    return PlacedManifest(manifest, item, manifest.namespace or cluster.namespace)


def manifest_failure(manifest: Manifest, error: Orchestr8Error) -> Failure:
    """Return the Failure for an object that the API refused, with its file and line."""
    from orchestr8.client.manifests import ManifestError

    if isinstance(error, ManifestError):
        return failure(error)
    if isinstance(error, BadRequest):  # only the manifest can be wrong in what was sent: a field or a type
        return failure(ManifestError(manifest.where, explain_message(manifest.document, error.message)))
    return failure(error, where=manifest.where)


def _unknown_kind(cluster: Cluster, manifest: Manifest) -> str:
    resources, kind, version = cluster.catalogue().resources, manifest.kind, manifest.api_version
    hint = ""
    if served := [each.api_version for each in resources if each.kind == kind]:
        hint = f"; it serves {', '.join(served)}"
    elif beside := [each.kind for each in resources if each.api_version == version]:
        similar = nearest(kind, beside)
        hint = f"; did you mean {similar}?" if similar else ""
    elif "." in version:
        hint = "; apply the CustomResourceDefinition of this kind first"
    return f"this cluster serves no {kind} of {version}{hint}"


def _name_kubectl(context: click.Context, _: click.Parameter, folder: str | None) -> None:
    if folder is not None:
        verb = context.info_name
        raise Failure(
            "orchestr8 does not build kustomizations, but kubectl does",
            f"orchestr8 kubectl kustomize {folder} | orchestr8 {verb} -f -",
            exit_code=2,
        )


def explain_message(document: dict[str, Any], message: str) -> str:
    """Explain unknown fields and wrong types in plain words. Any other ``message`` is returned as it is."""
    explanations = []
    for path in re.findall(_UNKNOWN, message):
        similar = nearest_field(document, path)
        explanations.append(f'unknown field "{path}"' + (f", did you mean {similar}?" if similar else ""))
    for path, expected, got in re.findall(_TYPE, message):
        if expected == "string" and got in _QUOTED:
            explanations.append(f"{path} must be text: put it in quotes")
        elif got == "string" and expected in _QUOTED:
            explanations.append(f"{path} must be {_QUOTED[expected]}")
        else:
            explanations.append(f"{path}: expected {expected}, got {got}")
    return "; ".join(explanations) or message


def nearest(word: str, candidates: Iterable[str]) -> str:
    """Return the known word that looks most like ``word``, "" if none does. Letter case and width do not count."""
    import difflib  # takes a millisecond, which only a mistyped word costs

    plain = {each.lower(): each for each in candidates}
    close = difflib.get_close_matches(unicodedata.normalize("NFKC", word).strip().lower(), plain, n=1)
    return plain[close[0]] if close else ""


def nearest_field(document: dict[str, Any], path: str) -> str:
    """Return the field that was probably meant by one such as ``spec.containers[0].imagePulPolicy`` of a built-in
    kind."""
    from orchestr8.api import kinds  # every verb loads this module, and few need the models
    from orchestr8.api.shape import Shape, members

    shape: Shape | None = Shape(form="object", cls=kinds.model_of(document))
    *parents, name = re.findall(_STEP, path)
    for step in parents:
        if shape is None:
            return ""
        member = members(shape).get(step)
        shape = member.shape if member is not None else shape.item
    return nearest(name, members(shape)) if shape is not None else ""


def read_text(path: str) -> str:
    """Read a text file, as a type of click's options. ``-`` is standard input, of which a terminal gives one line."""
    try:
        with click.open_file(path, "rb") as file:
            typed = path == "-" and sys.stdin.isatty()
            return text_files.decode(file.readline() if typed else file.read(_BYTES))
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
