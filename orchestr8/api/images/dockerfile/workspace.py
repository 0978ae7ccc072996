"""Writes the files of a BuildPlan next to the build context, on a node or for a local build. Blocking."""

from __future__ import annotations

import hashlib
import json
import posixpath
import shlex
import shutil
import stat
import tarfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from orchestr8.api.images.dockerfile.context_files import ContextFiles
from orchestr8.api.images.dockerfile.plan import GENERATED, HOST_PROGRAMS, BuildPlan
from orchestr8.api.images.dockerfile.run_steps import MOUNT_PREFIX

_DOCKER_TYPE = "application/vnd.docker"
# Gives the runtime the real targets of the mounts. Afterwards it removes the mount points that the runtime had to
# create, as Docker does. It runs while the step has no process, and skips every path that goes through a link.
_RUNTIME_WRAPPER = r"""#!/bin/sh
case " $* " in
*" create "*)
    for word; do [ "$previous" = --bundle ] && config=$word/config.json; previous=$word; done
    root=$(realpath "$(grep -o '"root":{"path":"[^"]*' "$config" | cut -d'"' -f6)")
    grep -o '"destination":"@PREFIX@/[^"]*' "$config" | sed 's|.*"@PREFIX@||' | while read -r path; do
        while [ -n "$path" ] && [ ! -e "$root$path" ]; do printf '%s\n' "$root$path"; path=${path%/*}; done
    done | sort -ru >"$0.created"
    sed -i 's|"destination":"@PREFIX@/|"destination":"/|g' "$config" ;;
*" delete "*)
    while read -r path; do
        if [ "$(realpath -qe "$path")" = "$path" ]; then find "$path" -maxdepth 0 -empty -delete; fi
    done <"$0.created" ;;
esac
exec @RUNTIME@ "$@"
"""


def describe_file(path: Path, name: str) -> tarfile.TarInfo | None:
    """Return the tar header of a file, or None for a socket, pipe, device or file that has vanished."""
    entry = tarfile.TarInfo(name)
    try:
        status = path.lstat()
        entry.linkname = str(path.readlink()) if stat.S_ISLNK(status.st_mode) else ""
    except (FileNotFoundError, NotADirectoryError):
        return None
    entry.mode = stat.S_IMODE(status.st_mode)
    if stat.S_ISREG(status.st_mode):
        entry.size, entry.mtime = status.st_size, status.st_mtime
    elif stat.S_ISDIR(status.st_mode):
        entry.type = tarfile.DIRTYPE
    elif stat.S_ISLNK(status.st_mode):
        entry.type = tarfile.SYMTYPE
    else:
        return None
    return entry


class BuildWorkspace:
    """A private directory that holds ``context``, and that Podman sees as ``seen_as``. Methods raise OSError.

    Nothing else writes to it before the build starts, and no link in it is ever followed.
    """

    def __init__(self, directory: Path, seen_as: Path) -> None:
        self._directory, self._seen_as = directory, seen_as
        self._context = directory / "context"

    def list_context(self) -> ContextFiles:
        return ContextFiles(self._walk(), self._hash_file)

    def write(self, plan: BuildPlan, secrets: Mapping[str, bytes], runtime: str) -> list[list[str]]:
        """Return the arguments of the Podman commands to run. The last command is the build, and takes more options."""
        (self._directory / "Dockerfile").write_text(plan.text(), encoding="utf-8")
        (self._directory / "ignore").write_text("# The ignore file has already been applied.\n")
        self._write_generated(plan)
        build = ["build", "--format=docker", "--layers", "--force-rm", "--pull=never", f"{self._seen_as}/context"]
        build += (f"--file={self._seen_as}/Dockerfile", f"--ignorefile={self._seen_as}/ignore")
        build += (f"--build-arg={name}={value}" for name, value in plan.args.items())
        build += [f"--build-context={GENERATED}={self._seen_as}/{GENERATED}"] if plan.files else []
        build += [f"--build-context={HOST_PROGRAMS}=/usr"] if plan.needs_host_programs else []
        build += [] if plan.is_cacheable else ["--no-cache"]
        if plan.needs_runtime_wrapper:
            script = _RUNTIME_WRAPPER.replace("@PREFIX@", MOUNT_PREFIX).replace("@RUNTIME@", shlex.quote(runtime))
            (self._directory / "runtime").write_text(script)
            (self._directory / "runtime").chmod(0o755)
            build.insert(0, f"--runtime={self._seen_as}/runtime")
        pulls = [["pull", "-q", f"dir:{self._write_base(*each)}"] for each in plan.bases.items()]
        return [*pulls, [*build, *self.write_secrets(secrets)]]

    def write_secrets(self, secrets: Mapping[str, bytes]) -> list[str]:
        """Return the options that pass the secrets to Podman or Docker."""
        for index, value in enumerate(secrets.values()):
            (self._directory / f"secret-{index}").write_bytes(value)
        return [
            f"--secret=id={name},src={self._seen_as}/secret-{index},type=file" for index, name in enumerate(secrets)
        ]

    def _walk(self) -> Iterator[tarfile.TarInfo]:
        directories = [""]
        for directory in directories:
            for path in (self._context / directory).iterdir():
                if entry := describe_file(path, posixpath.join(directory, path.name)):
                    directories += [entry.name] if entry.isdir() else []
                    yield entry

    def _hash_file(self, name: str) -> bytes:
        with (self._context / name).open("rb") as file:
            return hashlib.file_digest(file, "sha256").digest()

    def _write_generated(self, plan: BuildPlan) -> None:
        root = self._directory / GENERATED
        root.mkdir()
        for name, file in sorted(plan.files.items()):
            path = root / name
            if (parent := posixpath.dirname(name)) and not plan.files[parent].is_directory:
                raise NotADirectoryError(parent)
            if file.link:
                path.symlink_to(file.link)
            elif file.is_directory:
                path.mkdir()
            elif file.source:
                shutil.copy2(self._context / file.source, path, follow_symlinks=False)
            else:
                path.write_bytes(file.content)
        for name, file in sorted(plan.files.items(), reverse=True):  # last, because a directory may be read-only
            if not file.link:
                (root / name).chmod(file.mode)

    def _write_base(self, image_id: str, configuration: bytes) -> Path:
        """Write an image without its layers, which Podman already has."""
        directory = self._directory / image_id
        directory.mkdir()
        manifest = {
            "schemaVersion": 2,
            "mediaType": f"{_DOCKER_TYPE}.distribution.manifest.v2+json",
            "config": {
                "mediaType": f"{_DOCKER_TYPE}.container.image.v1+json",
                "digest": f"sha256:{image_id}",
                "size": len(configuration),
            },
            "layers": [
                {"mediaType": f"{_DOCKER_TYPE}.image.rootfs.diff.tar", "digest": each, "size": -1}
                for each in json.loads(configuration).get("rootfs", {}).get("diff_ids") or ()
            ],
        }
        (directory / "manifest.json").write_text(json.dumps(manifest))
        (directory / "version").write_text("Directory Transport Version: 1.1\n")
        (directory / image_id).write_bytes(configuration)
        return self._seen_as / image_id
