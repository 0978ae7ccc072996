"""Rewrites COPY and ADD. Pure. Source: BuildKit's dockerfile2llb/convert_copy.go."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from urllib.parse import urlsplit

from orchestr8 import limits
from orchestr8.api.images.dockerfile.context_files import ContextFiles, normalize_source
from orchestr8.api.images.dockerfile.ignore_rules import IgnoreRules
from orchestr8.api.images.dockerfile.plan import (
    GENERATED,
    HOST_PROGRAMS,
    GeneratedFile,
    PlanStage,
    json_array,
    option_value,
    short_digest,
)
from orchestr8.api.images.dockerfile.stage import StageWriter
from orchestr8.api.images.dockerfile.syntax import HEREDOC, UnsupportedSyntax, json_list, parse_bool
from orchestr8.api.images.dockerfile.words import expand

_URL = re.compile(r"https?://")
_GIT = re.compile(r"(?:git|ssh)://|git@[\w.-]+:|https?://[^#?]*\.git(?:[#?]|$)")
_ARCHIVE = re.compile(r"\.(?:tar|t[gbx]z2?|gz|bz2|xz|zst)$")
_OCTAL_MODE = re.compile(r"0*[0-7]{1,4}")
_SYMBOLIC_MODE = re.compile(r"([ugoa]*)((?:[-+=][rwxXst]*)+)")
_CLASS_BITS = {"u": 0o4700, "g": 0o2070, "o": 0o1007, "a": 0o7777}
_PERMISSION_BITS = {"r": 0o444, "w": 0o222, "x": 0o111, "s": 0o6000, "t": 0o1000}


def rewrite_copy(writer: StageWriter) -> None:
    """Raises ValueError and UnsupportedSyntax."""
    _CopyRewrite(writer).write()


class _CopyRewrite:
    def __init__(self, writer: StageWriter) -> None:
        self._writer, self._plan, self._stage = writer, writer.plan, writer.output
        self._instruction = instruction = writer.instruction
        words = json_list(instruction.rest) or instruction.rest.split()
        if len(words) < 2:
            raise ValueError(f"{instruction.keyword} needs a source and a destination")
        *written, destination = words
        self._sources = [writer.expand(each) for each in written if not HEREDOC.fullmatch(each)]
        destination = writer.expand(destination)
        is_directory = destination.rpartition("/")[2] in ("", ".")
        self._destination = posixpath.join(writer.absolute(destination), *[""] * is_directory)
        self._owner, self._mode = (writer.expand(instruction.option(each)) for each in ("chown", "chmod"))
        self._excludes = [writer.expand(each) for each in instruction.option_values("exclude")]
        self._keeps_parents = self._is_set("parents")
        self._unpacks = instruction.keyword == "ADD" and self._is_set("unpack", "true")
        self._is_symbolic = bool(self._mode) and not _OCTAL_MODE.fullmatch(self._mode)
        if self._is_symbolic and not all(map(_SYMBOLIC_MODE.fullmatch, self._mode.split(","))):
            raise ValueError(f"--chmod={self._mode} is not a mode: write one such as 755 or u+x")

    def write(self) -> None:
        writer, instruction = self._writer, self._instruction
        for name in (name for name, _ in instruction.options if name not in ("from", "chown", "chmod")):
            writer.note_rewrite(f"{instruction.keyword} --{name}")
        # A linked copy starts from an empty file system, so it also sets the owner of existing parent directories.
        is_linked = self._is_set("link") and not self._mode and bool(re.fullmatch(r"[\d:]*", self._owner))
        source = writer.find_source(instruction.option("from")) if instruction.option("from") else None
        if self._owner or is_linked:
            writer.create_workdir()
        if is_linked:
            self._stage = writer.add_helper_stage()
        if source:
            self._copy_from_stage(source)
        else:
            for url in filter(_is_remote, self._sources):
                self._download(url)
            self._copy_from_context([each for each in self._sources if not _is_remote(each)])
        self._copy_heredocs()
        if is_linked:
            writer.write(f'COPY --from={self._plan.refer(writer.output, self._stage)} ["/", "/"]')

    def _is_set(self, option: str, default: str = "false") -> bool:
        return parse_bool(f"--{option}", self._instruction.option(option, default))

    def _write_copy(self, sources: list[str], origin: str = "", keyword: str = "COPY") -> None:
        owner = self._owner or ("0:0" if origin == GENERATED else "")
        options = {"from": origin, "chown": owner, "chmod": "" if self._is_symbolic else self._mode}
        words = [f"--{name}={option_value(value)}" for name, value in options.items() if value]
        paths = self._plan.quote_paths(*(each or "." for each in sources), self._destination)
        self._writer.write(" ".join([keyword, *words, paths]), self._stage)
        self._writer.is_workdir_pending = False

    def _selection_option(self) -> str:
        """Return an option that Podman lacks, and that requires a list of the source's files."""
        used = {"--exclude": self._excludes, "--parents": self._keeps_parents, "a symbolic --chmod": self._is_symbolic}
        return next((name for name, is_used in used.items() if is_used), "")

    def _copy_from_stage(self, source: str | PlanStage) -> None:
        if option := self._selection_option():
            way_out = "write the mode as a number" if "chmod" in option else "copy each path with its own COPY"
            raise UnsupportedSyntax(f"Podman cannot combine --from with {option}: {way_out}")
        if self._sources:
            self._write_copy([*map(normalize_source, self._sources)], self._plan.refer(self._stage, source))

    def _copy_heredocs(self) -> None:
        for each in self._instruction.heredocs:
            self._writer.note_rewrite("a here-document")
            text = each.text if each.is_quoted else expand(each.text, self._writer.lookup, quotes=False)
            directory = self._plan.add_file(each.name, text, self._file_mode(0o644, is_directory=False))
            self._write_copy([f"{directory}/{each.name}"], GENERATED)

    def _download(self, url: str) -> None:
        writer, checksum = self._writer, self._writer.expand(self._instruction.option("checksum"))
        if self._instruction.keyword == "COPY":
            raise ValueError("COPY cannot read a URL: use ADD")
        if _GIT.match(url):
            raise UnsupportedSyntax("Podman cannot ADD a Git repository as Docker does: use RUN git clone")
        if self._is_set("unpack"):
            raise UnsupportedSyntax("Podman cannot unpack a download: ADD the archive, and then RUN tar")
        if self._is_symbolic:
            raise UnsupportedSyntax("Podman cannot apply a symbolic --chmod to a download: write the mode as a number")
        if not checksum:
            self._stage.downloads = True
            self._write_copy([url], keyword="ADD")
            return
        if not (found := re.fullmatch(r"(sha256|sha384|sha512):([0-9a-f]{64,128})", checksum)):
            raise ValueError("--checksum must be sha256: followed by 64 hexadecimal digits")
        # The image may have no programs, so a separate stage checks the download with those of the builder.
        helper, path = writer.add_helper_stage(), f"/download/{posixpath.basename(urlsplit(url).path) or '__unnamed__'}"
        self._plan.needs_host_programs = True
        self._plan.files["links"] = GeneratedFile(is_directory=True)
        self._plan.files |= {f"links/{each}": GeneratedFile(link=f"usr/{each}") for each in ("lib", "lib64")}
        sums = self._plan.add_file("sums", f"{found[2]}  {path}\n", 0o644)
        writer.write(f"COPY --from={GENERATED} {json_array('links', sums, '/')}", helper)
        writer.write(f"ADD {self._plan.quote_paths(url, path)}", helper)
        command = json_array(f"/usr/bin/{found[1]}sum", "-c", "/sums")
        writer.write(f"RUN --mount=type=bind,from={HOST_PROGRAMS},target=/usr {command}", helper)
        self._write_copy(["download/*"], self._plan.refer(self._stage, helper))

    def _copy_from_context(self, sources: list[str]) -> None:
        option, context = self._selection_option(), self._plan.context
        if sources and self._instruction.option("checksum"):
            raise ValueError("--checksum applies only to a URL")
        if option and self._unpacks and any(map(_ARCHIVE.search, sources)):
            raise UnsupportedSyntax(f"Podman cannot unpack an archive with {option}: ADD the archive on its own line")
        if option:
            self._writer.note_rewrite(option)
        if context is None or not sources:
            return
        if option:
            self._copy_selection(context, sources)
            return
        # Docker accepts a pattern that matches nothing.
        matches = {source: paths for source in map(normalize_source, sources) if (paths := context.find(source))}
        self._stage.paths += (path for paths in matches.values() for path in paths)
        if matches:
            self._write_copy([*matches], keyword="ADD" if self._unpacks else "COPY")

    def _copy_selection(self, context: ContextFiles, sources: list[str]) -> None:
        """Put the selected files into a generated directory, and copy that."""
        files, root = self._plan.files, short_digest(sources, self._excludes, self._keeps_parents, self._mode)
        selected: dict[str, GeneratedFile] = {}
        for target, name in (pair for source in sources for pair in self._select(context, source)):
            entry = context.entries[name]
            mode = self._file_mode(entry.mode, is_directory=entry.isdir())
            file = GeneratedFile(mode, entry.isdir(), entry.linkname, name)
            if selected.get(target, file).is_directory != file.is_directory:
                raise ValueError(f"{target} is a directory in one source and a file in another")
            selected[target] = file
            self._plan.copied_bytes += entry.size
        files[root] = GeneratedFile(is_directory=True)
        files |= {f"{root}/{target}": file for target, file in selected.items()}
        if self._plan.copied_bytes > limits.BUILD_CONTEXT_BYTES or len(files) > limits.BUILD_CONTEXT_FILES:
            raise UnsupportedSyntax(f"too many files are copied with {self._selection_option()}: use .dockerignore")
        self._stage.paths += (each.source for each in selected.values() if not each.is_directory)
        paths = (
            [] if self._keeps_parents else [path for each in sources for path in context.find(normalize_source(each))]
        )
        is_one_file = len(paths) == len(selected) == 1 and not context.is_directory(context.resolve(paths[0]) or "")
        self._write_copy([f"{root}/*" if is_one_file else root], GENERATED)

    def _select(self, context: ContextFiles, source: str) -> Iterator[tuple[str, str]]:
        """Yield the path below the destination and the name in the context of each selected entry."""
        excluded = IgnoreRules("\n".join(self._excludes))
        included = None
        if self._keeps_parents:
            if "*" not in source:
                context.find(normalize_source(source))
            source, pattern = source.split("/./", 1) if "/./" in source else ("", source)
            included = IgnoreRules(f"/{normalize_source(pattern) or '**'}")
        for path in context.find(normalize_source(source)):
            if (root := context.resolve(path)) is None:
                continue
            if not context.is_directory(root):
                yield posixpath.basename(path), root
            for name in context.below(root):
                if not excluded.excludes(name) and (included is None or included.excludes(name)):
                    parents = (name[: each.start()] for each in re.finditer("/", name))
                    yield from ((each, posixpath.join(root, each)) for each in (*parents, name))

    def _file_mode(self, mode: int, *, is_directory: bool) -> int:
        """Apply a symbolic --chmod. Podman applies a numeric one itself."""
        for classes, actions in _SYMBOLIC_MODE.findall(self._mode):
            mask = _combine_bits(classes or "a", _CLASS_BITS)
            for operator, letters in re.findall(r"([-+=])(\w*)", actions):
                executable = "x" if is_directory or mode & 0o111 else ""
                bits = _combine_bits(letters.replace("X", executable), _PERMISSION_BITS) & mask
                mode = {"+": mode | bits, "-": mode & ~bits, "=": mode & ~mask | bits}[operator]
        return mode


def _is_remote(source: str) -> bool:
    return bool(_URL.match(source) or _GIT.match(source))


def _combine_bits(letters: str, table: dict[str, int]) -> int:
    bits = 0
    for letter in letters:
        bits |= table[letter]
    return bits
