"""Assembles the binary from three parts: third-party files, orchestr8's code, and the release's identity.

The first two parts are compiled, compressed and cached, so only the first build is slow.
"""

from __future__ import annotations

import json
import sys
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from bundle import bundled, downloads
from bundle.build_support import SOURCE, Cache, run
from bundle.bundled import Bundle, Component
from orchestr8.release import file, tree
from orchestr8.release.archive import Entry, Tarball, join_parts, pack_part
from orchestr8.release.keys import SigningKey
from orchestr8.release.manifest import UPGRADES_FROM, own_architecture

_VERSION_FILE = "orchestr8/version.py"
_PYTHON = "bin/python3"  # the value of sys.executable
# The bytecode is never checked against its source, which saves a stat call per module at every start.
_COMPILE = ("-m", "compileall", "-q", "-f", "--invalidation-mode=unchecked-hash")


class Stamp(NamedTuple):
    """The values in a build's orchestr8/version.py."""

    version: str
    commit: str
    date: str


@dataclass(frozen=True, slots=True)
class Parts:
    """The parts of a release that do not depend on its version or signing key."""

    architecture: str
    archives: list[Tarball]
    components: list[Component]


def build_wheel(directory: Path) -> Path:
    """Build the wheel into a directory that contains no other wheel. Its file name has the version."""
    run(sys.executable, "-m", "hatchling", "build", "--target=wheel", f"--directory={directory}", directory=SOURCE)
    (wheel,) = directory.glob("*.whl")
    return wheel


def stamp_of(wheel: Path) -> Stamp:
    stamped: dict[str, str] = {}
    exec(bundled.wheel_files(wheel)[_VERSION_FILE], stamped)
    return Stamp(stamped["VERSION"], stamped["COMMIT"], stamped["DATE"])


def build_parts(cache: Cache, wheel: Path, architecture: str) -> Parts:
    debian = _debian_packages(cache, architecture)
    python = downloads.python_packages(cache, architecture)
    wanted = downloads.programs_for(architecture)
    programs = {each: downloads.program_package(cache, each, architecture) for each in wanted}
    own_files = bundled.wheel_files(wheel)
    code = {
        f"{tree.PACKAGES}/{name}": Entry(content)
        for name, content in sorted(own_files.items())
        if name.startswith("orchestr8/") and name != _VERSION_FILE
    }
    code[f"{bundled.LICENSES}/orchestr8/LICENSE"] = Entry((SOURCE / "LICENSE").read_bytes())
    for_browsers, definitions = bundled.browser_libraries(own_files), bundled.definitions(own_files)
    code |= for_browsers.files | definitions.files

    def pack_bundled(directory: Path) -> None:
        bundles = [bundled.interpreter(debian), *map(bundled.python_package, python)]
        bundles += [bundled.program(program, package) for program, package in programs.items()]
        files = {name: entry for bundle in bundles for name, entry in bundle.files.items()}
        _save_part(
            directory, Bundle(with_bytecode(cache, files), [each for bundle in bundles for each in bundle.components])
        )

    def pack_code(directory: Path) -> None:
        _save_part(directory, Bundle(with_bytecode(cache, code), []))

    debian_contents = [each.read_bytes() for each in debian]
    fetched = [*debian_contents, *(each.read_bytes() for each in (*python, *programs.values()))]
    others, components = _load_part(cache.result(f"bundled-{architecture}", fetched, pack_bundled))
    own_inputs = [*debian_contents, *(name.encode() + b"\0" + entry.content for name, entry in code.items())]
    own, _ = _load_part(cache.result("code", own_inputs, pack_code))
    return Parts(architecture, [others, own], [*components, *for_browsers.components, *definitions.components])


def identity_files(stamp: Stamp, key: SigningKey) -> dict[str, Entry]:
    """Return the launchers, the version file, and the public key with which this release verifies the next."""
    values = "".join(f'{name.upper()} = "{value}"\n' for name, value in stamp._asdict().items())
    return {
        **_commands(),
        f"{tree.PACKAGES}/{_VERSION_FILE}": Entry(f'"""Name this build."""\n\n{values}'.encode()),
        f"{tree.TRUSTED_KEYS}/signing-key.pem": Entry(key.public_pem()),
    }


def write(
    path: Path,
    parts: Parts,
    naming: Mapping[str, Entry],
    key: SigningKey,
    *,
    version: str,
    commit: str,
    upgrades_from: str = UPGRADES_FROM,
) -> None:
    packed = join_parts([*parts.archives, pack_part(naming)])
    file.write(
        path, packed, key, version=version, commit=commit, architecture=parts.architecture, upgrades_from=upgrades_from
    )


def _commands() -> dict[str, Entry]:
    """Return the launcher scripts. orchestr8 ignores the caller's PYTHON variables and working directory."""
    return {
        # The column numbers of instructions would cost a master 2 MB. Tracebacks keep their line numbers.
        tree.COMMAND: _launcher(_PYTHON, tree.INTERPRETER, "-I -S -B -X no_debug_ranges -m orchestr8"),
        _PYTHON: _launcher(_PYTHON, tree.INTERPRETER, "-S -B"),
        tree.KUBECTL: _launcher(tree.KUBECTL, bundled.KUBECTL, ""),
        tree.RESTIC: _launcher(tree.RESTIC, bundled.RESTIC, ""),
    }


def _launcher(called: str, program: str, options: str) -> Entry:
    text = Path(__file__).with_name("launcher.sh").read_text()
    values = {"LOADER": tree.LOADER, "LIBRARIES": tree.LIBRARIES, "CALLED": called, "PROGRAM": program}
    for name, value in {**values, "OPTIONS": options}.items():
        text = text.replace(f"@{name}@", value)
    return Entry(text.encode(), executable=True)


def _debian_packages(cache: Cache, architecture: str) -> list[Path]:
    return downloads.debian_packages(cache, "bookworm", architecture, list(bundled.DEBIAN_PACKAGES))


def with_bytecode(cache: Cache, files: Mapping[str, Entry]) -> dict[str, Entry]:
    """Return the files with their bytecode, which is portable, so the build host's architecture compiles it."""
    with tempfile.TemporaryDirectory() as name:
        compiler, sources = Path(name, "compiler"), Path(name, "sources")
        _write_all(compiler, {**bundled.interpreter(_debian_packages(cache, own_architecture())).files, **_commands()})
        _write_all(sources, {each: entry for each, entry in files.items() if each.endswith(".py")})
        clean = ["env", "-i", "PYTHONHASHSEED=0"]
        run(*clean, compiler / _PYTHON, *_COMPILE, tree.PACKAGES, directory=sources)
        return {
            **files,
            **{str(each.relative_to(sources)): Entry(each.read_bytes()) for each in sources.rglob("*.pyc")},
        }


def _write_all(directory: Path, files: Mapping[str, Entry]) -> None:
    for name, entry in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(entry.content)
        (directory / name).chmod(0o755 if entry.executable else 0o644)


def _save_part(directory: Path, bundle: Bundle) -> None:
    part = pack_part(bundle.files)
    (directory / "part.gz").write_bytes(part.content)
    (directory / "part.json").write_text(json.dumps([part.tree_bytes, bundle.components]))


def _load_part(directory: Path) -> tuple[Tarball, list[Component]]:
    tree_bytes, components = json.loads((directory / "part.json").read_text())
    return Tarball((directory / "part.gz").read_bytes(), tree_bytes), [Component(*each) for each in components]
