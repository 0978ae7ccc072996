"""Turn text into the objects to apply, and leave out everything that is not meant for the cluster. Pure."""

from __future__ import annotations

import base64
import re
from typing import Any

from orchestr8.manifests import manifest_text
from orchestr8.manifests.manifest_text import Manifest, ManifestError
from orchestr8.master.sources.render.messages import RenderError, Skipped
from orchestr8.util import text_files

_TYPE_FIELD = re.compile(r"""(?:^[ \t]*+|["'{])apiVersion["']?[ \t]*+:|^kind[ \t]*+:""", re.MULTILINE)
_METADATA_FIELD = re.compile(r"""\bmetadata["']?[ \t]*+:""")
_OBJECT_FIELDS = {"apiVersion", "kind", "metadata"}
_ERROR_CHARS = 400
# Annotation -> the hooks that run during an installation or an upgrade. Others, such as pre-delete, may destroy data.
_INSTALL_HOOKS = {
    "helm.sh/hook": {"pre-install", "post-install", "pre-upgrade", "post-upgrade", "crd-install"},
    "argocd.argoproj.io/hook": {"PreSync", "Sync", "PostSync"},
}
_OTHER_HOOK = re.compile("(pre|post)-(delete|rollback)|test(-success|-failure)?|(Pre|Post)Delete|SyncFail|Skip")


def read_file(text: bytes, path: str) -> list[Manifest] | Skipped:
    """Return the objects in a file, or why it is not a manifest. Raises RenderError for a broken manifest."""
    try:
        return manifest_text.parse(text, path)
    except ManifestError as error:
        try:
            decoded = text_files.decode(text)
        except ValueError:
            decoded = text.decode(errors="replace")
        if _TYPE_FIELD.search(decoded) and _METADATA_FIELD.search(decoded):
            raise RenderError(error.message[:_ERROR_CHARS]) from error
        try:
            value = manifest_text.value(text, path)
        except ManifestError:
            return Skipped(path, error.message[:_ERROR_CHARS], unreadable=True)
        if isinstance(value, dict) and len(missing := _OBJECT_FIELDS - value.keys()) == 1:  # possibly misspelled
            return Skipped(path, f"{path}: {min(missing)} is missing", unreadable=True)
        if isinstance(value, str) or (isinstance(value, dict) and value.keys() >= _OBJECT_FIELDS):
            return Skipped(path, error.message[:_ERROR_CHARS], unreadable=True)
        return Skipped(path, f"{path}: not a manifest, because it has no apiVersion or kind")


def read_output(text: bytes, path: str) -> list[Manifest]:
    """Return the objects that a program rendered from ``path``. Line numbers would not help, so they are named."""
    try:
        manifests = manifest_text.parse(text, f"the output for {path}")
    except ManifestError as error:
        raise RenderError(error.message[:_ERROR_CHARS]) from error
    return [Manifest(f"{path} ({each.kind[:80]} {each.name[:80]})", each.document) for each in manifests]


def reason_to_skip(manifest: Manifest) -> str:
    """Return why an object is not applied, or "" if it is."""
    annotations = manifest.document["metadata"].get("annotations")
    if not isinstance(annotations, dict):
        return ""
    if annotations.get("config.kubernetes.io/local-config", "false") not in ("false", False):
        return "marked as local configuration"
    for name, applied in _INSTALL_HOOKS.items():
        if name in annotations and not applied & (hooks := {e.strip() for e in str(annotations[name]).split(",")}):
            known = ",".join(sorted(filter(_OTHER_HOOK.fullmatch, hooks)))  # any other text may be a decrypted value
            return f"a {known or 'custom'} hook, which a sync does not run"
    return ""


def without_string_data(document: dict[str, Any]) -> dict[str, Any]:
    """Move a Secret's ``stringData`` to ``data``. It is write-only, so an apply could never remove one of its keys."""
    texts, data = document.get("stringData"), document.get("data") or {}
    if (document["apiVersion"], document["kind"]) != ("v1", "Secret") or not isinstance(texts, dict):
        return document
    if not isinstance(data, dict) or not all(isinstance(each, str | None) for each in texts.values()):
        return document  # the API names the invalid field
    encoded = {key: base64.b64encode((text or "").encode()).decode() for key, text in texts.items()}
    return {name: item for name, item in document.items() if name != "stringData"} | {"data": data | encoded}


def with_job_name(document: dict[str, Any]) -> dict[str, Any]:
    """Name a Job that has only a ``generateName``, as Argo CD's hooks do. A sync must find the Job again."""
    metadata = document["metadata"]
    if document["kind"] != "Job" or metadata.get("name") or not isinstance(metadata.get("generateName"), str):
        return document
    return {**document, "metadata": {**metadata, "name": metadata["generateName"].rstrip("-.")}}


def count_values(value: Any) -> int:
    if not isinstance(value, dict | list):
        return 1
    return 1 + sum(map(count_values, value.values() if isinstance(value, dict) else value))
