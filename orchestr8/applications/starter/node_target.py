"""Decide what a Node.js project serves: a site for nginx, or the command of a server."""

from __future__ import annotations

import posixpath
import re
from typing import NamedTuple

import msgspec

from orchestr8.applications.starter.instructions import NO_COMMAND
from orchestr8.applications.starter.node_frameworks import (
    DEVELOPMENT_SERVER,
    FRAMEWORKS,
    SERVER_LIBRARIES,
    NodeFramework,
)
from orchestr8.applications.starter.node_package import Package
from orchestr8.applications.starter.node_scripts import ScriptStep, reachable_text, resolve
from orchestr8.applications.starter.static import PLAIN_PATH, StaticSite, plain_site
from orchestr8.errors import BadRequest

_PROCFILE = "add a Procfile with the line `web: COMMAND`, listening on $PORT"
_ENTRIES = tuple(
    f"{directory}{name}.{suffix}"
    for directory in ("", "src/")
    for name in ("server", "index", "app", "main")
    for suffix in ("js", "mjs", "cjs", "ts")
)
_LISTENS = re.compile(r"\.listen\(|\b[sS]erve\(|createServer\(|\bprocess\.env\.PORT\b")
_STARTS_ALL = re.compile(r"turbo |nx run-many|lerna |p?npm (?:\S++ )*?(?:-r|--recursive|--workspaces)\b")
_MISSING_SCRIPT = re.compile("(?:p?npm|yarn|bun) (?:run )?start")
_FILE_SERVER = re.compile(r"(?:npx (?:-y |--yes )?)?(?:serve|http-server|sirv)(?![\w-])")
_STYLES = re.compile(r"(?:npx )?@?(?:tailwindcss|sass|postcss|lessc)\b[^&;]*$")
_LITERAL = re.compile(r"""(?:(?:path\.)?(?:resolve|join)\([\w.]+, *)?["'`]([^"'`$]*)["'`] *(?:[,})]|\r?$)""")


class NodeTarget(NamedTuple):
    """The application's package, and either its ``site`` or the ``steps`` that start it."""

    package: Package
    site: StaticSite | None = None
    steps: list[ScriptStep] = []
    framework: NodeFramework | None = None  # if the project has left the choice to this row


class _AngularOptions(msgspec.Struct, rename="camel"):
    output_path: str | dict[str, str] = ""


class _AngularTarget(msgspec.Struct):
    options: _AngularOptions = msgspec.field(default_factory=_AngularOptions)


class _AngularTargets(msgspec.Struct):
    build: _AngularTarget = msgspec.field(default_factory=_AngularTarget)


class _AngularProject(msgspec.Struct, rename="camel"):
    project_type: str = ""
    architect: _AngularTargets = msgspec.field(default_factory=_AngularTargets)


class _AngularWorkspace(msgspec.Struct):
    projects: dict[str, _AngularProject]


def find_framework(package: Package) -> NodeFramework | None:
    """Vite also runs the tests of many servers, so it counts only if it has something to build."""
    for row in FRAMEWORKS:
        text = _settings(package, row) if row.package in package.dependencies else None
        if text is not None and row.when.search(text):
            is_used = row.package != "vite" or row.server or "vite build" in text or package.has("index.html")
            return row if is_used else None
    return None


def choose_target(root: Package, web: str) -> NodeTarget:
    """``web`` is the Procfile's command, or "". Raises BadRequest."""
    if target := _own_target(root, root, web):
        if target.site:
            _check_no_server(root, target.package)
        return target
    members = root.members() or _subprojects(root)
    applications = [each for each in members if "start" in each.scripts or _is_application(each) or _is_server(each)]
    if len(applications) > 1:
        names = ", ".join(each.directory for each in applications[:5])
        raise BadRequest(
            f"it has several applications ({names}), so choose one in a Procfile, with a line such as "
            f"`web: cd {applications[0].directory} && npm start`"
        )
    if applications and not root.members():
        raise BadRequest(f"its application is in {applications[0].directory}, so deploy that directory")
    if applications and (target := _own_target(root, applications[0], "")):
        return target
    # A site whose build only compiles style sheets is served from where it lies.
    is_in_place = not build_script(root) or _STYLES.match(root.scripts[build_script(root)])
    site = plain_site(root.project)
    if site and is_in_place and not root.dependencies.keys() & {*SERVER_LIBRARIES, "webpack", "react"}:
        return NodeTarget(root, site)
    if DEVELOPMENT_SERVER.search(reachable_text(root, "start")):
        raise BadRequest(f"its start script {root.scripts['start'][:60]!r} runs a development server, so {_PROCFILE}")
    raise BadRequest(NO_COMMAND if is_in_place else f"the output of its build script is unknown, so {_PROCFILE}")


def build_script(package: Package) -> str:
    return next((each for each in ("heroku-postbuild", "build") if package.scripts.get(each)), "")


def _own_target(root: Package, package: Package, web: str) -> NodeTarget | None:
    """Return None if the package neither starts nor is an application."""
    script = next((each for each in ("start:prod", "start:production", "start") if package.scripts.get(each)), "")
    steps = resolve(root, package, web or f"npm run {script}") if web or script else []
    if steps and steps[-1].package.directory != package.directory:
        package = steps[-1].package
    row, command = find_framework(package), steps[-1].command if steps else ""
    if development := next((each.command for each in steps if _is_development(each)), ""):
        if not row and (web or not (root.members() or plain_site(root.project))):
            raise BadRequest(f"{development[:60]!r} runs a development server, so {_PROCFILE}")
        if web:
            root.project.warnings.append("the Procfile's `web` runs a development server, so it is not used")
    elif _STARTS_ALL.match(command):
        if web:
            raise BadRequest(f"its Procfile may start several applications, so {_PROCFILE}, for one of them")
        return None
    elif row and steps and _replaces(row, steps):
        if row.server:
            return NodeTarget(package, steps=[*steps[:-1], steps[-1]._replace(command=row.server)], framework=row)
    elif command and not _MISSING_SCRIPT.fullmatch(command):
        return NodeTarget(package, steps=steps, framework=row if row and row.server and row.server in command else None)
    if row and not any(map(_is_application, package.members())):  # a workspace's root may hold the dependencies
        return _framework_target(package, row)
    entry = _entry(package)
    return NodeTarget(package, steps=[ScriptStep(package, "", entry)]) if entry else None


def _check_no_server(root: Package, site: Package) -> None:
    """A site would deploy without the server beside it, unless the user has named the site."""
    for each in root.members() or _subprojects(root) if site is root else ():
        if each.manifest.dependencies.keys() & SERVER_LIBRARIES:
            raise BadRequest(
                f"it has both a site and a server in {each.directory}, so deploy them from separate directories, or "
                f"add a Procfile such as `web: cd {each.directory} && npm start` if the server also serves the site"
            )


def _replaces(row: NodeFramework, steps: list[ScriptStep]) -> bool:
    """`cd build && node bin/server.js` is already right."""
    command = steps[-1].command
    if row.replaces and command.startswith(row.replaces):
        return not any(each.command.startswith("cd ") for each in steps)
    return bool(row.site and _FILE_SERVER.match(command))


def _is_development(step: ScriptStep) -> bool:
    """The second text covers a script that starts others side by side, as `run-p` does."""
    names = (name for name, text in step.package.scripts.items() if step.command in text)
    is_runner = re.match("run-[ps] |npm-run-all |concurrently ", step.command)
    text = reachable_text(step.package, next(names, "")) if is_runner else step.command
    return bool(DEVELOPMENT_SERVER.search(text or step.command))


def _is_application(package: Package) -> bool:
    row = find_framework(package)
    return bool(row and not (row.package == "vite" and row.refusal))


def _is_server(package: Package) -> bool:
    """A library can also depend on Express, but it has no script for development that runs it."""
    return bool(
        package.manifest.dependencies.keys() & SERVER_LIBRARIES and ("dev" in package.scripts or _entry(package))
    )


def _subprojects(root: Package) -> list[Package]:
    """Return the packages next to a package.json that is not a workspace, such as client and server."""
    project = root.project
    paths = (each for each in project.walk("", 1) if each.endswith("/package.json"))
    return [Package(project, posixpath.dirname(each)) for each in paths]


def _framework_target(package: Package, row: NodeFramework) -> NodeTarget:
    if row.refusal:
        raise BadRequest(row.refusal)
    text = _settings(package, row)
    out = _angular_output(package, row) if row.package == "@angular/cli" else _output(row, text)
    if row.server:
        return NodeTarget(package, steps=[ScriptStep(package, "", row.server.format(out=out))], framework=row)
    if library := next((each for each in SERVER_LIBRARIES if each in package.manifest.dependencies), ""):
        raise BadRequest(
            f"it has both a site and the server library {library}, but no start script for production, so {_PROCFILE}, "
            f"or remove {library} from the dependencies"
        )
    if row.package == "vite" and (root := re.search(r"(?m)^ {0,4}root: *+(.{1,200})", text)):
        out = posixpath.join(_path("root", root[1]), out) if not re.search(r"outDir: *[\w.]+\(", text) else out
    directory = package.path(row.site.format(out=out))
    if not PLAIN_PATH.fullmatch(directory) or directory == package.directory:
        raise BadRequest(f"its build writes to {directory[:60]!r}, so choose a directory such as dist")
    fallback = re.search(r"""\bfallback: *["']([\w.-]+\.html)["']""", text) if "svelte" in row.package else None
    site = StaticSite(directory, fallback[1] if fallback else "index.html" * row.is_single_page, _base(row, text))
    return NodeTarget(package, site, framework=row)


def _settings(package: Package, row: NodeFramework) -> str:
    return f"{reachable_text(package, build_script(package))}\n{package.config(*row.configs)}"


def _output(row: NodeFramework, text: str) -> str:
    found = row.out_setting.search(text) if row.out_setting and "{out}" in row.site + row.server else None
    return row.out if not found else _path("output directory", found["code"] or f'"{found["word"]}"')


def _path(subject: str, code: str) -> str:
    if not (found := _LITERAL.match(code)) or not re.fullmatch(r"[\w./-]+", found[1]):
        raise BadRequest(f"its {subject} {code[:60]!r} is unclear, so write it as a plain string in the configuration")
    return found[1]


def _base(row: NodeFramework, text: str) -> str:
    """Return a path such as /docs, or "" for the root."""
    if not (found := row.base_setting and row.base_setting.search(text)):
        return ""
    code = found["code"] or f'"{found["word"]}"'
    if not (literal := _LITERAL.match(code)):
        if re.search(r"""["'`]/[\w$]""", code):
            _path("base path", code)
        return ""
    path = re.sub(r"^https?://[^/]*|#.*", "", literal[1]).removeprefix(".").strip("/")
    if path and not PLAIN_PATH.fullmatch(path):
        raise BadRequest(f"its base path {path[:60]!r} is unclear, so use only letters, digits, dots and hyphens")
    return path and f"/{path}"


def _angular_output(package: Package, row: NodeFramework) -> str:
    try:
        projects = msgspec.json.decode(package.config("angular"), type=_AngularWorkspace).projects
    except (msgspec.DecodeError, RecursionError) as error:
        problem = f"cannot be read ({error})" if package.has("angular.json") else "is missing"
        raise BadRequest(
            f"`ng serve` is a development server, and angular.json, which names the build's output, {problem}. "
            f"Restore that file, or {_PROCFILE}"
        ) from error
    applications = [(name, each) for name, each in projects.items() if each.project_type != "library"]
    named = [each for each in applications if each[0] in package.scripts.get("build", "").replace("=", " ").split()]
    if len(applications := named or applications) != 1:
        raise BadRequest("angular.json does not have exactly one application, so name one in the build script")
    name, application = applications[0]
    path = application.architect.build.options.output_path or f"dist/{name}"
    parts = path if isinstance(path, dict) else {"base": path}
    has_parts = row.site and ':application"' in package.config("angular")
    path = posixpath.join(parts.get("base", ""), parts.get("browser", "browser") if has_parts else "")
    return _path("output directory", f'"{path.rstrip("/")}"')


def _entry(package: Package) -> str:
    """Return a command for the main file. A site's scripts have the same names, so beside one it must listen."""
    manifest = package.manifest
    main = manifest.main if isinstance(manifest.main, str) else ""
    is_bun = any(map(package.has, ("bun.lock", "bun.lockb", "bunfig.toml")))
    is_site = plain_site(package.project) is not None
    for path in filter(PLAIN_PATH.fullmatch, (each.removeprefix("./") for each in (main, manifest.module, *_ENTRIES))):
        text = package.read(path)
        is_built = (
            path == main and path.startswith(("dist/", "build/")) and package.dependencies.keys() & SERVER_LIBRARIES
        )
        is_plain = package.has(path) and not (is_site or "/" in path or build_script(package) or package.members())
        if is_built or is_plain or _LISTENS.search(text) or (is_bun and "export default" in text and not is_site):
            runs_in_bun = is_bun and (path.endswith(".ts") or "Bun." in text)
            return f"{'bun' if runs_in_bun else 'tsx' if 'tsx' in package.dependencies else 'node'} {path}"
    return ""
