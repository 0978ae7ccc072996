"""Read the objects of a manifest's text, each with its file and line. Pure.

YAML and JSON are read as kubectl reads them (yaml_values.py). Repeated keys, aliases that expand beyond all measure and
nesting that the API refuses are reported with their line before anything is sent.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from orchestr8 import text_files
from orchestr8.api import yaml_values
from orchestr8.errors import Orchestr8Error

FILE_BYTES = 16 * 1024 * 1024
SUFFIXES = (".yaml", ".yml", ".json")
_DEPTH = 64
_VALUES = 200_000
# Masters read what any user sends: no pattern may go back over what it has passed.
_SEPARATOR = re.compile(r"^---(?=\s)|^---\Z", re.MULTILINE)
_NOTHING = re.compile(r"(?:[ \t]*+(?:[%#].*+)?\n)*+[ \t]*+(?:#.*)?")  # only comments and YAML directives
_BLANK = re.compile(r"\s*(?:\.\.\.(?:\s+|\Z))*")
_DOCKERFILE = re.compile(r"(?:\s*+(?:#|ARG\s).*+\n)*+\s*+FROM\s+\S", re.IGNORECASE)
_PAGE = re.compile(r"\s*<(?:!doctype html|html|\?xml)\b", re.IGNORECASE)
_NOMAD = re.compile(r'^[ \t]*+job\s++"[^"\n]*+"\s*+\{', re.MULTILINE)


class ManifestError(Orchestr8Error):
    """Report a mistake in a manifest. ``where`` is ``file:line``."""

    code = "InvalidManifest"

    def __init__(self, where: str, message: str) -> None:
        super().__init__(f"{where}: {message}")


@dataclass(frozen=True, slots=True)
class Manifest:
    """Hold one object of a file. ``where`` is its ``file:line``."""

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


def parse(text: bytes, source: str, max_bytes: int = FILE_BYTES) -> list[Manifest]:
    """Return the objects of one file, and those of a ``List`` one by one."""
    if len(text) > max_bytes:
        raise ManifestError(source, f"more than {max_bytes // 1024 // 1024} MiB in one file")
    try:
        decoded = text_files.decode(text)
    except ValueError as error:
        raise ManifestError(source, str(error)) from error
    manifests: list[Manifest] = []
    try:
        for line, document in _documents(decoded, source):
            if document is not None:
                manifests += _objects(f"{source}:{line}", document)
    except ManifestError as error:
        if hint := recognize_text(decoded):
            raise ManifestError(source, hint) from error
        if mistake := text_files.likely_mistake(decoded):
            raise ManifestError(f"{source}:{mistake[0]}", mistake[1]) from error
        raise
    return manifests


def value(text: bytes, source: str) -> Any:
    """Return the single value of a text that is no manifest, such as a patch. Raises ManifestError."""
    try:
        values = [each for _, each in _documents(text_files.decode(text), source)]
    except ValueError as error:
        raise ManifestError(source, str(error)) from error
    if len(values) != 1:
        raise ManifestError(source, f"one value is expected, not {len(values)}")
    return values[0]


def _objects(where: str, document: Any) -> Iterator[Manifest]:
    if not isinstance(document, dict):
        detail = f", not the text {document[:40]!r}" if isinstance(document, str) else ""
        raise ManifestError(where, f"an object is expected (apiVersion, kind, metadata ...){detail}")
    if not isinstance(document.get("metadata"), dict) and (
        hint := recognize_document(where.rpartition(":")[0], document)
    ):
        raise ManifestError(where, hint)
    for field in ("apiVersion", "kind"):
        if not isinstance(document.get(field), str):
            raise ManifestError(where, f"{field} is missing: every object says its apiVersion and kind")
    if document["kind"].endswith("List") and isinstance(document.get("items", 0), list | None):
        for number, item in enumerate(document["items"] or ()):
            yield from _objects(f"{where}, items[{number}]", item)
        return
    if not isinstance(document.get("metadata"), dict):
        raise ManifestError(where, "metadata is missing: every object has a metadata.name")
    yield Manifest(where, document)


# -- text -> values -----------------------------------------------------------------------------------------


def _documents(text: str, source: str) -> Iterator[tuple[int, Any]]:
    """Yield each document's line and value. JSON objects may follow each other without a separator."""
    start, line, repeated = 0, 1, yaml_values.Repetitions()
    for end in [*(match.start() for match in _SEPARATOR.finditer(text)), len(text)]:
        part = text[start:end]
        if not _NOTHING.fullmatch(part.removeprefix("---")):
            yield from _values(part, source, line, repeated)
        start, line = end, line + part.count("\n")


def _values(part: str, source: str, line: int, repeated: yaml_values.Repetitions) -> Iterator[tuple[int, Any]]:
    """Yield the values of one part, read as JSON as far as it is JSON and as YAML from there on.

    YAML alone would not do: only in JSON do two escapes make one character.
    """
    begin, counted = 3 if part.startswith("---") else 0, 0
    while (begin := _BLANK.match(part, begin).end()) < len(part):  # type: ignore[union-attr]
        line, counted = line + part.count("\n", counted, begin), begin
        try:
            if part[begin] != "{":
                raise ValueError
            value, end = _json.raw_decode(part, begin)
            _check_depth(value, _DEPTH)
            if part.find("\\u", begin, end) >= 0:
                json.dumps(value, ensure_ascii=False).encode()  # half a character could not be written again
        except (ValueError, RecursionError):
            yield from _yaml(part[begin:], source, line, repeated)
            return
        yield line, value
        begin = end


def _yaml(text: str, source: str, first_line: int, repeated: yaml_values.Repetitions) -> Iterator[tuple[int, Any]]:
    try:
        read = yaml_values.documents(text, depth=_DEPTH, values=_VALUES, object_of=_object_of, repeated=repeated)
        for line, value in read:
            yield first_line + line - 1, value
    except yaml_values.YamlError as error:
        raise ManifestError(f"{source}:{first_line + error.line - 1}", str(error)) from error


def _json_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    value = dict(pairs)
    if len(value) < len(pairs):
        raise ValueError  # read again as YAML, which tells the line
    return value


def _json_float(text: str) -> float:
    value = float(text)
    if not math.isfinite(value):
        raise ValueError
    return yaml_values.json_number(value)


def _no_constant(_: str) -> Any:
    raise ValueError


_json = json.JSONDecoder(
    object_pairs_hook=_json_object,
    parse_int=lambda text: yaml_values.json_number(int(text)),
    parse_float=_json_float,
    parse_constant=_no_constant,
)


def _check_depth(value: Any, levels: int) -> None:
    """Raise ValueError if a value is nested deeper than ``left`` levels."""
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
                hint = ": are these two objects? Put a line --- between them" if key in ("apiVersion", "kind") else ""
                raise yaml_values.YamlError(line, f"the key {key!r} is given twice{hint}")
            seen_keys.add(key)
    return value


def recognize_text(text: str) -> str:
    """Recognize a text that is no manifest, and return what to do with it; "" if it is unknown."""
    if _PAGE.match(text):
        return "this is a web page, not the file that it shows: take the address of the file itself (GitHub: Raw)"
    if text.startswith("{\\rtf"):
        return "this is a document of a word processor (RTF): save it as plain text"
    if _DOCKERFILE.match(text):
        return (
            "this is a Dockerfile, it makes an image: `podman build -t NAME:1 .`, `podman save -o FILE.tar NAME:1` and"
            " `orchestr8 image load FILE.tar` bring it onto every node; what runs it is a manifest with that name"
        )
    if _NOMAD.search(text):
        return "this is a job of Nomad: write it as a Deployment, Job or CronJob"
    if "{{" in text:
        return (
            "this is a template, as in Helm charts: `helm template NAME CHART | orchestr8 apply -f -`, or `helm install"
            " NAME CHART`"
        )
    return ""


def recognize_document(source: str, document: dict[str, Any]) -> str:
    """Recognize a document that is no Kubernetes object, as ``recognize_text`` does.

    ``source`` is the file's name as given.
    """
    folder, _, name = source.rpartition("/")
    folder, name = folder or ("/" if source.startswith("/") else "."), name.lower()
    version, kind = str(document.get("apiVersion", "")), document.get("kind")
    if kind == "Config" and version == "v1" and "clusters" in document:
        return f"this is a kubeconfig, it says where a cluster is: `--kubeconfig {source}` uses it"
    if version.startswith("kustomize.config.k8s.io/") or (kind is None and name.startswith("kustomization.")):
        return f"this is a kustomization: `orchestr8 kubectl kustomize {folder} | orchestr8 apply -f -`"
    if kind is not None:
        return ""
    if isinstance(document.get("services"), dict) and not version:
        return f"this is a Compose file: `orchestr8 compose -f {source} up` runs it, `convert` makes manifests of it"
    if "name" in document and "version" in document and name == "chart.yaml":
        return f"this describes a Helm chart: `helm install NAME {folder}`"
    if name.startswith("values") and not version:
        return f"these are values for a Helm chart: `helm install NAME CHART -f {source}`"
    return ""
