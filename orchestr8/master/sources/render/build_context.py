"""Pack a directory of a commit as a build context. Reads a ContextRequest and writes a ContextResult, as MessagePack.

Nothing is checked out. Files go from git's object store straight into the archive, so a symlink is only ever data.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import posixpath
import sys
import tarfile
import time
import uuid
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

import msgspec

from orchestr8 import limits
from orchestr8.api.images.builds import DOCKERFILE_NAMES, IGNORE_FILE_NAMES, ImageDetails
from orchestr8.api.images.dockerfile import Dockerfile
from orchestr8.api.images.dockerfile.context_files import ContextFiles
from orchestr8.api.images.dockerfile.ignore_rules import IgnoreRules
from orchestr8.api.images.names import InvalidImageName
from orchestr8.applications.procfile import effective_procfile
from orchestr8.compose import COMPOSE_FILE_NAMES
from orchestr8.errors import BadRequest
from orchestr8.master.sources.render.messages import PUSH_A_FIX, RenderError
from orchestr8.master.sources.render.tree import EXECUTABLE, LFS_POINTER, LINK, LINK_BYTES, LINKS_MAX, SUBMODULE, Tree
from orchestr8.util import text_files
from orchestr8.util.cpu_budget import CpuBudget

ARCHIVE = "context.tar.gz"
CONTEXT_BYTES, FILE_BYTES = 512 * limits.MIB, 64 * limits.MIB
_BATCH_BYTES = 16 * limits.MIB
_IGNORE_IT = "add it to .dockerignore, or deploy a checkout with `orchestr8 deploy DIR`"


class ContextRequest(msgspec.Struct, frozen=True, kw_only=True):
    git: str
    repository: str
    commit: str
    path: str
    dockerfile: str
    args: dict[str, str]
    target: str
    architecture: str
    secret_ids: tuple[str, ...]
    cpu_seconds: float


class PackedContext(msgspec.Struct, frozen=True, kw_only=True):
    """``files_digest`` depends only on names, modes and contents. ``digest`` is that of the archive."""

    digest: str
    size_bytes: int
    files_digest: str
    dockerfile: str
    base_images: tuple[str, ...]
    rewrite: str
    details: ImageDetails
    commit_args: dict[str, str] = {}
    procfile: str = ""


class ContextResult(msgspec.Struct, frozen=True, kw_only=True):
    packed: PackedContext | None = None
    error: str = ""
    remedy: str = ""


def pack_context(request: ContextRequest, archive: Path) -> PackedContext | None:
    """Return None for a Compose project. Raises RenderError, BadRequest and InvalidImageName."""
    tree, prefix = Tree(request.git, request.repository, request.commit), posixpath.join(request.path, "")
    if not any(each.startswith(prefix) for each in tree.entries):
        raise RenderError(f"{request.path or 'the root'} is not a directory with files", "correct --path, or add it")
    if not request.dockerfile and any(prefix + each in tree.entries for each in COMPOSE_FILE_NAMES):
        return None
    dockerfile_path = _find_dockerfile(tree, prefix, request.dockerfile)
    candidates = (f"{start}{each}" for start in (dockerfile_path, prefix) for each in IGNORE_FILE_NAMES)
    ignore_file = next(filter(tree.entries.__contains__, candidates), "")
    budget = CpuBudget(request.cpu_seconds)
    with budget.interpreting(ignore_file or "the list of files"):
        rules = IgnoreRules(_read_text(tree, ignore_file), ignore_file) if ignore_file else IgnoreRules()
        paths = [each for each in tree.entries if each.startswith(prefix) and not rules.excludes(each[len(prefix) :])]
    _check_files(tree, paths)
    text = _read_text(tree, dockerfile_path)
    with budget.interpreting(dockerfile_path):
        dockerfile = Dockerfile(text, request.args, request.target, request.architecture, request.secret_ids)
        if commit_args := dockerfile.commit_args(request.commit):
            args = request.args | commit_args
            dockerfile = Dockerfile(text, args, request.target, request.architecture, request.secret_ids)
    # The name makes each archive unique, so that two builds never share a blob on the node.
    with (
        archive.open("wb") as file,
        gzip.GzipFile(uuid.uuid4().hex, "wb", 1, file) as zipped,
        tarfile.open(fileobj=zipped, mode="w") as tar,
    ):
        for entry, content in _members(tree, paths, prefix):
            tar.addfile(entry, io.BytesIO(content))
        with budget.interpreting(dockerfile_path):
            dockerfile.check(ContextFiles(tar.getmembers()))
    with archive.open("rb") as written:
        digest = hashlib.file_digest(written, "sha256").hexdigest()
    listing = [(each[len(prefix) :], tree.entries[each].mode, tree.entries[each].blob) for each in paths]
    procfile, path = "", f"{prefix}Procfile"
    if dockerfile_path == f"{prefix}Dockerfile":
        procfile = effective_procfile(text, lambda: _read_text(tree, path) if path in tree.entries else "")
    return PackedContext(
        digest=f"sha256:{digest}",
        size_bytes=archive.stat().st_size,
        files_digest=hashlib.sha256(msgspec.json.encode(listing)).hexdigest(),
        dockerfile=text,
        base_images=tuple(each.exact for each in dockerfile.base_images()),
        rewrite=dockerfile.required_rewrite(),
        details=dockerfile.details(),
        commit_args=commit_args,
        procfile=procfile,
    )


def _find_dockerfile(tree: Tree, prefix: str, chosen: str) -> str:
    candidates = [posixpath.normpath(prefix + each) for each in ([chosen] if chosen else DOCKERFILE_NAMES)]
    if found := next(filter(tree.entries.__contains__, candidates), ""):
        return found
    raise RenderError(f"{candidates[0]} does not exist", "commit it, or correct --path or --dockerfile")


def _read_text(tree: Tree, name: str) -> str:
    """Read a file, following only symlinks to other files of the commit."""
    path = name
    for _ in range(LINKS_MAX):
        if (entry := tree.entries.get(path)) is None or entry.mode == SUBMODULE:
            break
        if entry.size > limits.DOCKERFILE_BYTES:
            raise RenderError(f"{name} is larger than {limits.DOCKERFILE_BYTES >> 10} KiB")
        try:
            text = text_files.decode(tree.read([path])[path])
        except ValueError as error:
            raise RenderError(f"{name}: {error}") from error
        if entry.is_file:
            return text.replace("\r\n", "\n")
        path = posixpath.normpath(posixpath.join(posixpath.dirname(path), text))
    raise RenderError(f"{name} is neither a file nor a symlink to a file in the repository")


def _check_files(tree: Tree, paths: Sequence[str]) -> None:
    if len(paths) > limits.BUILD_CONTEXT_FILES or sum(tree.entries[each].size for each in paths) > CONTEXT_BYTES:
        limit = f"{limits.BUILD_CONTEXT_FILES} files and {CONTEXT_BYTES // limits.MIB} MiB"
        raise RenderError(f"the files exceed the limit of {limit}", "add what the build does not need to .dockerignore")
    for path in paths:
        entry, parts = tree.entries[path], path.split("/")
        if entry.mode == SUBMODULE:
            raise RenderError(f"{path} is a submodule, and submodules are not fetched", _IGNORE_IT)
        if entry.size > (LINK_BYTES if entry.mode == LINK else FILE_BYTES):
            raise RenderError(f"{path} is too large: the limit of a file is {FILE_BYTES // limits.MIB} MiB", _IGNORE_IT)
        if len(parts) > limits.BUILD_CONTEXT_DEPTH:
            raise RenderError(f"{parts[0]} has over {limits.BUILD_CONTEXT_DEPTH} levels of directories", _IGNORE_IT)
        # git itself never writes such trees, apart from names that are not UTF-8.
        if {"", ".", ".."} & set(parts) or "\ufffd" in path or any(each in tree.entries for each in _parents(path)):
            raise RenderError(f"{path!a} is not a valid path")


def _parents(path: str) -> Iterator[str]:
    return (path[:index] for index, character in enumerate(path) if character == "/")


def _batches(tree: Tree, paths: Iterable[str]) -> Iterator[list[str]]:
    """Group the files that one git process reads into memory."""
    batch, size_bytes = list[str](), 0
    for path in paths:
        batch.append(path)
        if (size_bytes := size_bytes + tree.entries[path].size) >= _BATCH_BYTES:
            yield batch
            batch, size_bytes = [], 0
    yield batch


def _members(tree: Tree, paths: Iterable[str], prefix: str) -> Iterator[tuple[tarfile.TarInfo, bytes]]:
    """Yield the entries as in a fresh checkout, whose files have the present time."""
    directories: set[str] = set()
    now = int(time.time())
    for batch in _batches(tree, paths):
        for path, content in tree.read(batch).items():
            entry, mode = tarfile.TarInfo(path[len(prefix) :]), tree.entries[path].mode
            for name in (each for each in _parents(entry.name) if each not in directories):
                directories.add(name)
                directory = tarfile.TarInfo(name)
                directory.type, directory.mode = tarfile.DIRTYPE, 0o755
                yield directory, b""
            if mode == LINK:
                entry.type, entry.mode, entry.linkname = tarfile.SYMTYPE, 0o777, content.decode(errors="replace")
            elif content.startswith(LFS_POINTER):
                raise RenderError(f"{path} is stored in Git LFS, which is not fetched", _IGNORE_IT)
            else:
                entry.mode, entry.size, entry.mtime = 0o755 if mode == EXECUTABLE else 0o644, len(content), now
            yield entry, content


def main() -> None:
    request = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=ContextRequest)
    try:
        result = ContextResult(packed=pack_context(request, Path(ARCHIVE)))
    except RenderError as error:
        result = ContextResult(error=error.cause, remedy=error.remedy)
    except (BadRequest, InvalidImageName) as error:
        result = ContextResult(error=error.message, remedy=PUSH_A_FIX)
    sys.stdout.buffer.write(msgspec.msgpack.encode(result))


if __name__ == "__main__":
    main()
