"""Choose the version of Node.js, the package manager and the Debian packages that a project needs."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

from orchestr8.applications.starter.node_package import Package, major_version, tools
from orchestr8.applications.starter.versions import base_image
from orchestr8.errors import BadRequest

_DEFAULT_NODE = "24"
_RELEASE_NAMES = {
    "argon": 4,
    "boron": 6,
    "carbon": 8,
    "dubnium": 10,
    "erbium": 12,
    "fermium": 14,
    "gallium": 16,
    "hydrogen": 18,
    "iron": 20,
    "jod": 22,
    "krypton": 24,
    "lithium": 26,
}
_LOCKS = {
    "pnpm-lock.yaml": "pnpm",
    "yarn.lock": "yarn",
    "bun.lock": "bun",
    "bun.lockb": "bun",
    "package-lock.json": "npm",
    "npm-shrinkwrap.json": "npm",
}
_COMPILER = ("g++", "make", "python3")
# Most of these modules download a binary, and compile one if there is none for the version of Node.js.
_DEBIAN_PACKAGES = {
    **dict.fromkeys(("argon2", "bcrypt", "better-sqlite3", "node-gyp", "node-pty", "re2", "sqlite3"), _COMPILER),
    **dict.fromkeys(("libpq", "pg-native"), (*_COMPILER, "libpq-dev")),
    **dict.fromkeys(("prisma", "@prisma/client"), ("ca-certificates", "openssl")),
    "canvas": (*_COMPILER, "libcairo2-dev", "libgif-dev", "libjpeg-dev", "libpango1.0-dev", "pkg-config"),
}
_NEEDS_BROWSER = ("playwright", "puppeteer")


class Manager(NamedTuple):
    """``program`` is what npm installs to provide the manager, and ``files`` are all that a plain install reads."""

    name: str
    program: str
    install: str
    add: str
    files: tuple[str, ...] = ()


def node_image(package: Package) -> str:
    project, manifest = package.project, package.manifest
    stated = {path: project.read(path) for each in (".nvmrc", ".node-version") for path in (package.path(each), each)}
    for each in ("mise.toml", ".mise.toml"):
        stated[each] = "".join(re.findall(r"""(?m)^node *= *["'](.*)["']""", project.read(each))[:1])
    runtime = "".join(each.version for each in tools(manifest.dev_engines.runtime) if each.name == "node")
    stated[package.path("package.json")] = manifest.volta.get("node") or manifest.engines.get("node") or runtime
    aliases = dict.fromkeys(("node", "stable", "latest", "current", "lts", "lts/*", "lts/latest"), _DEFAULT_NODE)
    aliases |= {
        prefix + name: str(number) for name, number in _RELEASE_NAMES.items() for prefix in ("", "lts/", "lts-")
    }
    return base_image("node", _DEFAULT_NODE, project, stated, aliases)


def choose_manager(package: Package) -> Manager:
    """Raises BadRequest."""
    name, version = _declared_manager(package)
    locks = [each for each in _LOCKS if package.has(each) and name in ("", _LOCKS[each])]
    lock = next((each for each in locks if _is_current(package, each)), next(iter(locks), ""))
    name = name or _LOCKS.get(lock) or _manager_without_lock(package)
    if any(_LOCKS[each] != name for each in locks):
        package.project.warnings.append(f"there are several lock files, and the build uses {lock}: delete the others")
    if not (is_locked := bool(lock) and _is_current(package, lock)) and lock:
        package.project.warnings.append(
            f"{package.path(lock)} lacks a dependency of package.json, so builds may differ. Run `{name} install`, and "
            "then write the Dockerfile again"
        )
    text = package.read(lock) if lock else ""
    engine = package.manifest.engines.get(name, "")
    if name == "npm":
        files = ("package.json", lock) if lock else ("package.json",)
        install = "npm ci" if is_locked else "npm install"
        return Manager(name, version and f"npm@{version}", install, "npm install --no-save", files)
    version = version or _pinned(engine)
    if name == "pnpm":
        install = f"pnpm install --{'' if is_locked else 'no-'}frozen-lockfile"
        add = "pnpm add -D" + " --ignore-workspace-root-check" * package.has("pnpm-workspace.yaml")
        return Manager(
            name, f"pnpm@{version or max(_pnpm_version(package, text), major_version(engine))}", install, add
        )
    if name == "bun":
        bun = "BUN_INSTALL_CACHE_DIR=/var/cache/bun bun"  # node_modules may link to it, so it must not be in /root
        return Manager(name, bun_program(package), f"{bun} install" + " --frozen-lockfile" * is_locked, f"{bun} add -d")
    version = version or _yarn_version(package, text)
    if major_version(version) < 2:
        return Manager(name, f"yarn@{version}", "yarn install" + " --frozen-lockfile" * is_locked, "yarn add -D -W")
    program = f"@yarnpkg/cli-dist@{'2' if major_version(version) == 2 else version}"  # npm lacks the last Yarn 2
    return Manager(name, program, f"yarn install --{'' if is_locked else 'no-'}immutable", "yarn add -D")


def bun_program(package: Package) -> str:
    name, version = _declared_manager(package)
    return f"bun@{(version if name == 'bun' else '') or _pinned(package.read('.bun-version')) or '1'}"


def debian_packages(packages: Iterable[Package]) -> set[str]:
    """Raises BadRequest."""
    needed: set[str] = set()
    for package in packages:
        needed.update(_COMPILER if package.has("binding.gyp") else ())
        for name, version in package.dependencies.items():
            needed.update(_DEBIAN_PACKAGES.get(name, ()))
            needed.update(("ca-certificates", "git") if re.match(r"git(hub|lab)?[+:]|[\w-]++/", version) else ())
            if name in _NEEDS_BROWSER and name in package.manifest.dependencies:
                raise BadRequest(f"{name} needs a browser, so write a Dockerfile that starts from the image of {name}")
    return needed


def _declared_manager(package: Package) -> tuple[str, str]:
    name, _, version = package.manifest.package_manager.partition("@")
    if not name and (declared := tools(package.manifest.dev_engines.package_manager)):
        name, version = declared[0].name, declared[0].version
    if name and name not in _LOCKS.values():
        raise BadRequest(f"its package manager {name[:40]!r} is not supported")
    return name, _pinned(version) or (str(major_version(version) or "") if name else "")


def _pinned(text: str) -> str:
    """Return a version that npm can install, or "" for a range without an upper bound."""
    found = re.match(r"\s*+([\^~]?)v?([0-9]{1,4}(?:\.[0-9]{1,4}){0,2}(?:-[a-z0-9.]{1,20})?)", text)
    return "" if not found else ".".join(found[2].split(".")[: {"^": 1, "~": 2}.get(found[1])])


def _is_current(package: Package, lock: str) -> bool:
    text = package.read(lock)
    return lock == "bun.lockb" or all(each in text for each in [*package.dependencies][:1000])


def _manager_without_lock(package: Package) -> str:
    signs = {"pnpm": "pnpm-workspace.yaml", "yarn": ".yarnrc.yml", "bun": "bunfig.toml"}
    return next((name for name, file in signs.items() if package.has(file) or name in package.manifest.engines), "npm")


def _pnpm_version(package: Package, lock: str) -> int:
    """pnpm 9 and its successors write the same lock file, but differ in which dependencies may run scripts."""
    installed = re.search(r"""packageManager"?: "?pnpm@([0-9]{1,3})""", package.read("node_modules/.modules.yaml"))
    stated = re.search(r"""(?m)^lockfileVersion: ['"]?([0-9.]{1,5})""", lock)
    if older := {"5.3": 6, "5.4": 7, "6.0": 8, "6.1": 8}.get(stated[1] if stated else ""):
        return older
    if installed:
        return max(int(installed[1]), 9)
    workspace = package.read("pnpm-workspace.yaml")
    if "allowBuilds" in workspace or lock.lstrip().startswith("---"):
        return 11
    has_settings = re.search(r"(?m)^(?!packages:|catalogs?:)\w", workspace)  # which pnpm 9 does not read
    has_approvals = "BuiltDependencies" in package.read("package.json")
    return 10 if has_settings or has_approvals or re.search(r"Checksum: sha256-|hash: [0-9a-f]{64}", lock) else 9


def _yarn_version(package: Package, lock: str) -> str:
    if package.has(".yarnrc.yml") and "yarnPath" in package.read(".yarnrc.yml"):
        return "4"  # which runs the project's own copy
    if found := re.search(r"__metadata:\s++version: ([0-9]{1,3})", lock):
        return {"4": "2", "5": "3", "6": "3"}.get(found[1], "4")
    return "4" if package.has(".yarnrc.yml") and "yarn lockfile v1" not in lock else "1"
