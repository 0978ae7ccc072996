"""Parse manifest text into objects, each with its file and line. Pure.

YAML and JSON are parsed as kubectl parses them (yaml_values.py). Duplicate keys, excessive alias expansion and nesting
that the API would reject are reported with their line before anything is sent.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain
from shlex import quote
from typing import Any

from orchestr8.errors import Orchestr8Error
from orchestr8.manifests import yaml_values
from orchestr8.util import text_files

FILE_BYTES = 16 * 1024 * 1024
SUFFIXES = (".yaml", ".yml", ".json")
_MAX_DEPTH = 64
_MAX_VALUES = 200_000
_DOCUMENT_VALUES = 2
# Masters parse untrusted input, so these patterns must not backtrack.
_SEPARATOR = re.compile(r"^---(?=\s)|^---\Z", re.MULTILINE)
_EMPTY_DOCUMENT = re.compile(r"(?:[ \t]*+(?:[%#].*+)?\n)*+[ \t]*+(?:#.*)?")  # only comments and YAML directives
_BLANK = re.compile(r"\s*(?:\.\.\.(?:\s+|\Z))*")
_DOCKERFILE = re.compile(r"(?:\s*+(?:#|ARG\s).*+\n)*+\s*+FROM\s+\S", re.IGNORECASE)
_WEB_PAGE = re.compile(r"\s*<(?:!doctype html|html|\?xml)\b", re.IGNORECASE)
_NOMAD = re.compile(r'^[ \t]*+job\s++"[^"\n]*+"\s*+\{', re.MULTILINE)


class ManifestError(Orchestr8Error):
    """An error in a manifest. ``where`` is ``file:line``."""

    code = "InvalidManifest"

    def __init__(self, where: str, message: str) -> None:
        super().__init__(f"{where}: {message}")


class ManifestTooLarge(ManifestError):
    """The text exceeds a limit on the whole file."""


@dataclass(frozen=True, slots=True)
class Manifest:
    """One object from a file. ``where`` is its ``file:line``."""

    where: str
    document: dict[str, Any]

    @property
    def api_version(self) -> str:
        return str(self.document["apiVersion"])

    @property
    def kind(self) -> str:
        return str(self.document["kind"])

    @property
    def name(self) -> str:
        return str(self.document["metadata"].get("name") or "")

    @property
    def namespace(self) -> str:
        return str(self.document["metadata"].get("namespace") or "")


def parse(
    text: bytes, source: str, max_bytes: int = FILE_BYTES, usage: yaml_values.ParseBudget | None = None
) -> list[Manifest]:
    """Return the objects in one file, expanding each ``List`` into its items. Files can share one ``usage``."""
    if len(text) > max_bytes:
        raise ManifestError(source, f"the file is larger than {max_bytes // 1024 // 1024} MiB")
    try:
        decoded = text_files.decode(text)
    except ValueError as error:
        raise ManifestError(source, str(error)) from error
    manifests: list[Manifest] = []
    usage = usage or yaml_values.ParseBudget()
    try:
        for line, document in _documents(decoded, source, usage):
            for manifest in _objects(f"{source}:{line}", document) if document is not None else ():
                _count_document(usage, source, line)
                manifests.append(manifest)
    except ManifestTooLarge:
        raise
    except ManifestError as error:
        if hint := recognize_text(decoded):
            raise ManifestError(source, hint) from error
        if mistake := text_files.likely_mistake(decoded):
            raise ManifestError(f"{source}:{mistake[0]}", mistake[1]) from error
        raise
    return manifests


def value(text: bytes, source: str) -> Any:
    """Parse text that holds a single value other than a manifest, such as a patch. Raises ManifestError."""
    try:
        values = [each for _, each in _documents(text_files.decode(text), source, yaml_values.ParseBudget())]
    except ValueError as error:
        raise ManifestError(source, str(error)) from error
    if len(values) != 1:
        raise ManifestError(source, f"expected one value, found {len(values)}")
    return values[0]


def _objects(where: str, document: Any) -> Iterator[Manifest]:
    if not isinstance(document, dict):
        detail = f", found the string {document[:40]!r}" if isinstance(document, str) else ""
        raise ManifestError(where, f"expected an object (apiVersion, kind, metadata ...){detail}")
    if not isinstance(document.get("metadata"), dict) and (
        hint := recognize_document(where.rpartition(":")[0], document)
    ):
        raise ManifestError(where, hint)
    for field in ("apiVersion", "kind"):
        if not isinstance(document.get(field), str):
            raise ManifestError(where, f"{field} is missing: every object needs an apiVersion and a kind")
    if document["kind"].endswith("List") and isinstance(document.get("items", 0), list | None):
        for number, item in enumerate(document["items"] or ()):
            yield from _objects(f"{where}, items[{number}]", item)
        return
    if not isinstance(document.get("metadata"), dict):
        raise ManifestError(where, "metadata is missing: every object needs a metadata.name")
    yield Manifest(where, document)


# -- text -> values -----------------------------------------------------------------------------------------


def _documents(text: str, source: str, usage: yaml_values.ParseBudget) -> Iterator[tuple[int, Any]]:
    """Yield each document's line and value. JSON objects may follow each other without a separator."""
    start, line = 0, 1
    for end in chain((match.start() for match in _SEPARATOR.finditer(text)), [len(text)]):
        _count_document(usage, source, line)
        part = text[start:end]
        if not _EMPTY_DOCUMENT.fullmatch(part.removeprefix("---")):
            yield from _values(part, source, line, usage)
        start, line = end, line + part.count("\n")


def _count_document(usage: yaml_values.ParseBudget, source: str, line: int) -> None:
    """Count the fixed cost of a document or object, so that the limit also covers empty ones and JSON."""
    try:
        usage.add_values(_DOCUMENT_VALUES, line)
    except yaml_values.YamlTooLarge as error:
        raise ManifestTooLarge(f"{source}:{line}", str(error)) from error


def _values(part: str, source: str, line: int, usage: yaml_values.ParseBudget) -> Iterator[tuple[int, Any]]:
    """Yield the values in one part of a file, parsing JSON for as long as possible and the rest as YAML.

    The YAML parser alone is not enough, because only JSON combines two escapes into a surrogate pair.
    """
    begin, counted = 3 if part.startswith("---") else 0, 0
    while (begin := _BLANK.match(part, begin).end()) < len(part):  # type: ignore[union-attr]
        line, counted = line + part.count("\n", counted, begin), begin
        try:
            if part[begin] != "{":
                raise ValueError
            value, end = _json.raw_decode(part, begin)
            _check_depth(value, _MAX_DEPTH)
            if part.find("\\u", begin, end) >= 0:
                json.dumps(value, ensure_ascii=False).encode()  # rejects lone surrogates, which cannot be encoded
        except (ValueError, OverflowError, RecursionError):
            yield from _yaml(part[begin:], source, line, usage)
            return
        _count_document(usage, source, line)
        yield line, value
        begin = end


def _yaml(text: str, source: str, first_line: int, usage: yaml_values.ParseBudget) -> Iterator[tuple[int, Any]]:
    try:
        read = yaml_values.documents(text, depth=_MAX_DEPTH, values=_MAX_VALUES, object_of=_object_of, usage=usage)
        for line, value in read:
            yield first_line + line - 1, value
    except yaml_values.YamlError as error:
        kind = ManifestTooLarge if isinstance(error, yaml_values.YamlTooLarge) else ManifestError
        raise kind(f"{source}:{first_line + error.line - 1}", str(error)) from error


def _json_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    value = dict(pairs)
    if len(value) < len(pairs):
        raise ValueError  # fall back to the YAML parser, which reports the line
    return value


def _json_float(text: str) -> float:
    value = float(text)
    if not math.isfinite(value):
        raise ValueError
    return yaml_values.json_number(value)


def _reject_constant(_: str) -> Any:
    raise ValueError


_json = json.JSONDecoder(
    object_pairs_hook=_json_object,
    parse_int=lambda text: yaml_values.json_number(int(text)),
    parse_float=_json_float,
    parse_constant=_reject_constant,
)


def _check_depth(value: Any, levels: int) -> None:
    """Raise ValueError if the value is nested deeper than ``levels``."""
    if not levels:
        raise ValueError
    for item in value.values() if isinstance(value, dict) else value:
        if isinstance(item, dict | list):
            _check_depth(item, levels - 1)


def _object_of(pairs: yaml_values.Pairs) -> dict[str, Any]:
    value = {key: item for key, item, _ in pairs}
    if len(value) < len(pairs):
        seen_keys: set[str] = set()
        for key, _, line in pairs:
            if key in seen_keys:
                hint = (
                    ": if these are two objects, separate them with a --- line" if key in ("apiVersion", "kind") else ""
                )
                raise yaml_values.YamlError(line, f"duplicate key {key!r}{hint}")
            seen_keys.add(key)
    return value


def recognize_text(text: str) -> str:
    """Return advice if the text is a known format other than a manifest, or "" otherwise."""
    if _WEB_PAGE.match(text):
        return "this is a web page, not a manifest: use the URL of the raw file (on GitHub, click Raw)"
    if text.startswith("{\\rtf"):
        return "this is a word processor document (RTF): save it as plain text"
    if _DOCKERFILE.match(text):
        return "this is a Dockerfile, not a manifest: build and run it with `orchestr8 deploy DIRECTORY`"
    if _NOMAD.search(text):
        return "this is a Nomad job: rewrite it as a Deployment, Job or CronJob"
    if "{{" in text:
        return (
            "this is a template, as in Helm charts: run `helm template NAME CHART | orchestr8 apply -f -` or `helm "
            "install NAME CHART`"
        )
    return ""


def recognize_document(source: str, document: dict[str, Any]) -> str:
    """Return advice if the document is a known format other than a Kubernetes object, or "" otherwise.

    ``source`` is the file name as the user gave it.
    """
    directory, _, name = source.rpartition("/")
    directory, name = directory or ("/" if source.startswith("/") else "."), name.lower()
    version, kind = str(document.get("apiVersion", "")), document.get("kind")
    if kind == "Config" and version == "v1" and "clusters" in document:
        return f"this is a kubeconfig, not a manifest: use it with `--kubeconfig {quote(source)}`"
    if version.startswith("kustomize.config.k8s.io/") or (kind is None and name.startswith("kustomization.")):
        return f"this is a kustomization: run `orchestr8 kubectl kustomize {quote(directory)} | orchestr8 apply -f -`"
    if kind is not None:
        return ""
    if isinstance(document.get("services"), dict) and not version:
        return (
            f"this is a Compose file: run it with `orchestr8 compose -f {quote(source)} up`, or use `convert` to "
            "generate manifests"
        )
    if "name" in document and "version" in document and name == "chart.yaml":
        return f"this describes a Helm chart: run `helm install NAME {directory}`"
    if name.startswith("values") and not version:
        return f"these are values for a Helm chart: run `helm install NAME CHART -f {source}`"
    return ""
