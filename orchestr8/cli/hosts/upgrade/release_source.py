"""Lookup of the release for `orchestr8 upgrade`: a file, a URL, or a version under the cluster's release URL."""

from __future__ import annotations

import re
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import quote, urlsplit

from orchestr8.cli.output.failures import NOT_FOUND, UNREACHABLE, Failure
from orchestr8.outbound.blocking_http import REQUEST_ERRORS
from orchestr8.release import file, tree
from orchestr8.release.manifest import VERSION_PATTERN, BadRelease
from orchestr8.util.trees import temporary_directory

_LATEST = "latest"
_MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}
_SCHEMES = ("http://", "https://", "file://")
_IDLE_TIMEOUT_SECONDS = 60.0
_CHUNK_BYTES = 1024 * 1024
_SET_URL = (
    """orchestr8 patch clustersettings cluster --type merge -p '{"spec":{"releases":{"url":"https://HOST/PATH"}}}'"""
)


@contextmanager
def release_file(source: str, releases_url: Callable[[], str], platform: Callable[[], str]) -> Iterator[Path]:
    """Yield the path of the unverified release, and delete any download afterwards.

    ``platform`` returns that of the cluster, such as linux/amd64. Raises Failure, BadRelease and OSError.
    """
    version = source.removeprefix("v")
    is_version = not Path(source).is_file() and (source == _LATEST or re.match(VERSION_PATTERN, version))
    if not is_version and not source.lower().startswith(_SCHEMES):
        yield Path(source)
        return
    urls = [source]
    if is_version:
        if not (base := releases_url()):
            message = f"{source} is not a file, and the cluster settings have no download URL"
            raise Failure(message, f"specify a file or a URL, or set the download URL: {_SET_URL}", NOT_FOUND)
        urls = _version_urls(base.rstrip("/"), quote(version), platform().removeprefix("linux/"))
    with temporary_directory(prefix="orchestr8-") as directory:
        path = directory / tree.FILE
        url = _download_first(urls, path)
        found = file.read_manifest(path, url).version
        if is_version and source != _LATEST and version not in (found, found.partition("+")[0]):
            raise BadRelease(f"{url} is version {found}, not {version}")
        yield path


def _version_urls(base: str, version: str, architecture: str) -> list[str]:
    """Return the file's address in a plain directory, and among the releases of a GitHub repository."""
    on_github = "latest/download" if version == _LATEST else f"download/v{version}"
    machine = quote(_MACHINES.get(architecture, architecture), safe="")
    return [f"{base}/{version}/{tree.FILE}", f"{base}/{on_github}/{tree.FILE}-{machine}"]


def _download_first(urls: Sequence[str], path: Path) -> str:
    """Download the first of the URLs that exists, and return it."""
    missing = []
    for url in urls:
        try:
            _download(url, path)
        except Failure as failure:
            if failure.exit_code != NOT_FOUND:
                raise
            missing.append(failure.message)
        else:
            return url
    raise Failure("; ".join(missing), exit_code=NOT_FOUND)


def _download(url: str, path: Path) -> None:
    try:
        if urlsplit(url).username is not None:
            raise Failure(
                "URLs with a user name or password are not supported", "download the file and specify its path", 2
            )
        with urllib.request.urlopen(url, timeout=_IDLE_TIMEOUT_SECONDS) as response, path.open("wb") as target:
            while chunk := response.read(_CHUNK_BYTES):
                if target.tell() + len(chunk) > file.MAX_FILE_BYTES:
                    raise BadRelease(f"{url} is too large to be an orchestr8 binary")
                target.write(chunk)
    except urllib.error.HTTPError as error:
        error.close()
        code = NOT_FOUND if error.code == 404 else UNREACHABLE
        raise Failure(f"{url}: {error.code} {error.reason}", exit_code=code) from error
    except (*REQUEST_ERRORS, ValueError) as error:
        reason = getattr(error, "reason", error)
        raise Failure(
            f"cannot download {url}: {reason}", "check the URL, or specify the path of a local file", UNREACHABLE
        ) from error
