"""Build and start a Node.js project."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator

import msgspec

from orchestr8.applications.starter.instructions import NO_COMMAND, install_lines, server_lines
from orchestr8.applications.starter.project import Project
from orchestr8.applications.starter.static import static_lines
from orchestr8.applications.starter.versions import base_image
from orchestr8.errors import BadRequest

_INSTALLS = {
    "pnpm-lock.yaml": "npm install --global pnpm && pnpm install --frozen-lockfile",
    "yarn.lock": "corepack yarn install --frozen-lockfile",
    "package-lock.json": "npm ci",
    "package.json": "npm install",
}


class _Package(msgspec.Struct):
    scripts: dict[str, str] = {}
    engines: dict[str, str] = {}


def has_build(project: Project, directory: str = "") -> bool:
    """Return whether the directory has a package.json with something to build. Raises BadRequest."""
    return project.has(posixpath.join(directory, "package.json")) and "build" in _package(project, directory).scripts


def asset_stage(project: Project, directory: str = "") -> Iterator[str]:
    """Yield the stage `assets`, whose /app is the whole project after the build in ``directory``.

    It has no node_modules, so another language's stage can copy all of it. Raises BadRequest.
    """
    yield from _build_lines(project, directory, "assets")
    yield "RUN find /app -name node_modules -prune -exec rm -rf {} +"


def node_lines(project: Project, web: str) -> Iterator[str]:
    package = _package(project, "")
    yield from _build_lines(project, "", "build")
    if not re.fullmatch(r"(vite|astro|react-scripts)\b.*|", package.scripts.get("start", "")):  # development servers
        web = web or "npm start"
    if not web and (bundler := re.search(r"\b(vite|astro|react-scripts) build", package.scripts.get("build", ""))):
        yield from static_lines(f"--from=build /app/{'build' if 'react' in bundler[1] else 'dist'}", "/index.html")
    elif web := web or next((f"node {each}" for each in ("server.js", "index.js", "app.js") if project.has(each)), ""):
        yield from server_lines(web, 3000)
    else:
        raise BadRequest(NO_COMMAND)


def _package(project: Project, directory: str) -> _Package:
    try:
        return msgspec.json.decode(project.read(posixpath.join(directory, "package.json")), type=_Package)
    except (msgspec.DecodeError, RecursionError) as error:
        raise BadRequest(f"package.json: {error}") from error


def _build_lines(project: Project, directory: str, stage: str) -> Iterator[str]:
    package = _package(project, directory)
    lock = next(each for each in _INSTALLS if project.has(posixpath.join(directory, each)))
    stated = {each: project.read(each) for each in (".nvmrc", ".node-version")}
    stated["package.json"] = package.engines.get("node", "")
    yield f"FROM {base_image('node', '24', project, stated)} AS {stage}"
    enter = f"cd {directory} && " if directory else ""
    yield from install_lines([], f"({enter}{_INSTALLS[lock]})")
    yield "ENV NODE_ENV=production" + (f"\nRUN {enter}npm run build" if "build" in package.scripts else "")
