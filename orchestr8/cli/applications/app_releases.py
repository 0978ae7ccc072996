"""Start or preview the release of an application, which the leader runs (master/applications/)."""

from __future__ import annotations

import base64
import contextlib
import hashlib
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import msgspec

from orchestr8.api.well_known import BUNDLE_PART
from orchestr8.applications.objects import Document
from orchestr8.applications.plan import ReleasePreview
from orchestr8.applications.project_request import BUNDLE_PARTS_MAX
from orchestr8.applications.release_request import CHANGE_CAUSE_CHARS, ReleaseRequest
from orchestr8.cli.objects.operations.progress import run_with_progress
from orchestr8.cli.objects.operations.releases import RELEASES_PATH, print_site
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.operation_output import OutputPrinter
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import Orchestr8Error
from orchestr8.util.programs import run_program
from orchestr8.util.terminal_text import sanitized

PREVIEW_INLINE_BYTES = 2_100_000  # of a bundle; the Secrets for a larger one need an existing namespace
_INLINE_BYTES, _PART_BYTES = 96_000, 1_000_000
_GIT_SECONDS = 10
_UNCOMMITTED = " (with uncommitted changes)"


def run_release(cluster: Cluster, request: ReleaseRequest, printer: OutputPrinter | None = None) -> None:
    with _request_body(cluster, request) as body:
        result = run_with_progress(cluster, f"{RELEASES_PATH}/{quote(cluster.namespace)}", body, "", printer=printer)
    print_site(cluster, result)


def preview_release(cluster: Cluster, request: ReleaseRequest, *, diff: bool = False) -> ReleasePreview:
    path = f"/orchestr8/v1/deploy-plan/{quote(cluster.namespace)}/release?diff={str(diff).lower()}"
    with _request_body(cluster, request, PREVIEW_INLINE_BYTES) as body:
        return msgspec.convert(cluster.api.request("POST", path, body).json(), ReleasePreview)


@contextlib.contextmanager
def _request_body(cluster: Cluster, request: ReleaseRequest, inline_bytes: int = _INLINE_BYTES) -> Iterator[Document]:
    """Put a large bundle into Secrets meanwhile. If the client is lost, the operation deletes them."""
    for feature in request.new_features:
        cluster.require_upgraded(feature)
    if (project := request.project) is None or len(project.bundle) <= inline_bytes:
        yield msgspec.to_builtins(request)
        return
    if len(project.bundle) > BUNDLE_PARTS_MAX * _PART_BYTES:
        limit = f"{BUNDLE_PARTS_MAX * _PART_BYTES // 10**6} MB"
        raise Failure(f"the files to copy exceed {limit}", "put them in an image, or mount them with --bind-node")
    path, names = f"/api/v1/namespaces/{quote(cluster.namespace)}/secrets", list[str]()
    try:
        for start in range(0, len(project.bundle), _PART_BYTES):
            data = {"part": base64.b64encode(project.bundle[start : start + _PART_BYTES]).decode()}
            secret = {"metadata": {"generateName": "compose-upload-"}, "type": BUNDLE_PART, "data": data}
            names.append(cluster.api.request("POST", path, secret).json()["metadata"]["name"])
        digest = hashlib.sha256(project.bundle).hexdigest()
        parts = msgspec.structs.replace(project, bundle=b"", bundle_parts=tuple(names), bundle_digest=digest)
        yield msgspec.to_builtins(msgspec.structs.replace(request, project=parts))
    except KeyboardInterrupt:
        names.clear()
        raise
    finally:
        with contextlib.suppress(Orchestr8Error):
            for name in names:
                cluster.api.request("DELETE", f"{path}/{name}")


def describe_commit(directory: Path) -> str:
    """Return the hash and the subject of the directory's commit, or "" if git does not know it."""

    def git(*arguments: str) -> str:
        command = ["git", "-C", str(directory), "--no-optional-locks", *arguments]
        return run_program(command, seconds=_GIT_SECONDS).check().stdout.decode(errors="replace").strip()

    try:
        commit = " ".join(sanitized(git("log", "-1", "--no-show-signature", "--format=%h %s")).split())
        remark = _UNCOMMITTED if git("status", "--porcelain", "--", ".") else ""
    except OSError:
        return ""
    return commit[: CHANGE_CAUSE_CHARS - len(remark)] + remark
