"""Show a commit to the Compose loader as a directory. It exists only in memory, so no path reaches the host's files."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from orchestr8.compose.bind_sources import PathKind, kind_of_directory
from orchestr8.compose.files import FileScope, Model, Options, ProjectFiles
from orchestr8.compose.project import COPY_BYTES, COPY_FILES, LocalFile
from orchestr8.manifests.manifest_text import FILE_BYTES, ManifestError
from orchestr8.master.sources.render.tree import LFS_POINTER, LINK, LINK_BYTES, LINKS_MAX, SUBMODULE, Tree
from orchestr8.util import text_files

ROOT, _HOME = Path("/<repository>"), Path("/<home>")


def with_relative_paths(message: str) -> str:
    return message.replace(f"{ROOT}/", "").replace(str(ROOT), ".").replace(str(_HOME), "~")


class CommitFiles(ProjectFiles):
    """The project in a ``directory`` of the commit, whose files appear below ROOT. Raises ManifestError."""

    def __init__(self, tree: Tree, directory: str, options: Options) -> None:
        self._tree, self._given = tree, options.environ
        self.warnings: list[str] = []
        super().__init__(options, FileScope(ROOT / directory, options.environ, _HOME))

    def resolve(self, path: Path) -> str:
        """Follow symlinks, and return the path within the commit, which need not exist."""
        outside = ManifestError(str(path), "the path leads out of the repository")
        if not path.is_relative_to(ROOT):
            raise outside
        resolved, remaining, links = list[str](), list(path.relative_to(ROOT).parts), 0
        while remaining:
            if (part := remaining.pop(0)).startswith("/") or (part == ".." and not resolved):
                raise outside
            resolved = resolved[:-1] if part == ".." else [*resolved, part]
            entry = self._tree.entries.get(name := "/".join(resolved))
            if entry is not None and entry.mode == SUBMODULE:
                raise ManifestError(str(path), f"{name} is a submodule, and submodules are not fetched")
            if entry is not None and entry.mode == LINK:
                if (links := links + 1) > LINKS_MAX or entry.size > LINK_BYTES:
                    raise ManifestError(str(path), "too many levels of symlinks")
                resolved.pop()
                remaining[:0] = Path(self._tree.read([name])[name].decode(errors="replace")).parts
        return "/".join(resolved)

    def exists(self, path: Path) -> bool:
        return self.resolve(path) in self._tree.entries

    def stand_ins(self, env_files: Sequence[Model]) -> Mapping[str, Mapping[str, str]]:
        """The given variables replace one missing file. For several, each service would get the others' secrets."""
        missing = [each for each in env_files if not self.exists(Path(each["path"]))]
        paths = {each["path"] for each in missing}
        required = {each["path"] for each in missing if each.get("required", True)}
        if len(required) > 1:
            problem = "the commit lacks these env files, and --env-file can replace only one"
            raise ManifestError(", ".join(sorted(required)), f"{problem}: list the others' variables in `environment`")
        if required and not self._given:
            raise ManifestError(min(required), "the commit lacks this env file: pass its variables with --env-file")
        likely = required or {each for each in paths if Path(each).name == ".env"} or paths
        replaced = likely if len(likely) == 1 and self._given else set()
        for path in sorted(paths - replaced):
            self.warnings.append(
                with_relative_paths(f"the commit lacks the optional env file {path}, so it is not read")
            )
        return dict.fromkeys(replaced, self._given)

    def search_directories(self, start: Path) -> tuple[Path, ...]:
        return (start,)

    def read_text(self, path: Path) -> str:
        try:
            return text_files.decode(self.read_bytes(path, FILE_BYTES))
        except ValueError as error:
            raise ManifestError(str(path), str(error)) from error

    def read_bytes(self, path: Path, max_bytes: int) -> bytes:
        return self._read(path, [""], max_bytes)[""].content

    def kind_of(self, source: str) -> PathKind:
        """Return what the commit has at the source of a bind mount."""
        if self.exists(Path(source)):
            return "file"
        return kind_of_directory(self._names_below(source))

    def _names_below(self, source: str) -> list[str]:
        prefix = f"{self.resolve(Path(source))}/".lstrip("/")
        return [each.removeprefix(prefix) for each in self._tree.entries if each.startswith(prefix)]

    def read_mounted(self, source: str) -> dict[str, LocalFile]:
        """Return a file or the files of a directory, as ``read_local`` does."""
        names = self._names_below(source)
        if len(names) > COPY_FILES:
            raise ManifestError(source, f"a mounted directory can have {COPY_FILES} files: copy it into the image")
        return self._read(Path(source), names or [""], COPY_BYTES)

    def _read(self, base: Path, names: list[str], max_bytes: int) -> dict[str, LocalFile]:
        paths, entries = {name: self.resolve(base / name) for name in names}, self._tree.entries
        for name in (name for name, path in paths.items() if path not in entries):
            advice = "commit it, or use a named volume for data, or a secret with `environment` and --env-file"
            raise ManifestError(str(base / name), f"the commit has no such file: {advice}")
        if sum(entries[each].size for each in paths.values()) > max_bytes:
            raise ManifestError(str(base), f"the size exceeds the limit of {max_bytes >> 10} KiB")
        contents = self._tree.read(list(paths.values()))
        for path in (path for path, content in contents.items() if content.startswith(LFS_POINTER)):
            raise ManifestError(path, "the file is stored in Git LFS, which is not fetched")
        return {name: LocalFile(contents[path], int(entries[path].mode, 8) & 0o777) for name, path in paths.items()}
