"""Build and start a Node.js project."""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Iterator

from orchestr8.applications.procfile import PROCFILE_LABEL
from orchestr8.applications.starter.instructions import argument_lines, debian_lines, install_lines
from orchestr8.applications.starter.node_frameworks import NodeFramework
from orchestr8.applications.starter.node_package import Package, major_version
from orchestr8.applications.starter.node_scripts import ScriptStep, reachable_text, shell_text
from orchestr8.applications.starter.node_target import build_script, choose_target, find_framework
from orchestr8.applications.starter.node_tools import Manager, bun_program, choose_manager, debian_packages, node_image
from orchestr8.applications.starter.project import SourceTree
from orchestr8.applications.starter.public_variables import admit_env_files, variable_lines
from orchestr8.applications.starter.static import PLAIN_PATH, check_site, static_lines
from orchestr8.errors import BadRequest

_PORT = 3000
_NEEDS_SOURCE = re.compile(r'"(?:workspaces|\w*install|prepare|prisma)"|"(?:file:|link:|\.\.?/)')


def has_build(project: SourceTree, directory: str = "") -> bool:
    """Return whether the directory has a package.json with something to build. Raises BadRequest."""
    return project.has(posixpath.join(directory, "package.json")) and bool(build_script(Package(project, directory)))


def asset_stage(project: SourceTree, directory: str = "") -> Iterator[str]:
    """Yield the stage `assets`, whose /app is the whole project after the build in ``directory``.

    It has no node_modules, so another language's stage can copy all of it. Raises BadRequest.
    """
    package = root = Package(project, directory)
    if directory and project.has("package.json"):
        workspace = Package(project)
        root = workspace if any(each.directory == directory for each in workspace.members()) else package
    yield from _build_lines(root, package, None, "assets", [])
    yield "RUN find /app -name node_modules -prune -exec rm -rf {} +"


def node_lines(project: SourceTree, web: str) -> Iterator[str]:
    root = Package(project)
    target = choose_target(root, web)
    if not (site := target.site):
        yield from _build_lines(root, target.package, target.framework, "build", target.steps)
        yield from _server_lines(target.steps)
        return
    if site.is_source:
        check_site(project, site)
    if is_built := not site.is_source or bool(build_script(root)):
        yield from _build_lines(root, target.package, target.framework, "build", [])
    yield from static_lines(site, "build" * is_built)


def _build_lines(
    root: Package, package: Package, chosen: NodeFramework | None, stage: str, start: list[ScriptStep]
) -> Iterator[str]:
    """Install the workspace ``root``, and build ``package``. ``chosen`` is the row that decides how it is served."""
    project, manager = root.project, choose_manager(root)
    _check_workspace(root)
    packages = list({each.directory: each for each in (root, package, *root.members())}.values())
    is_member = package.directory in {each.directory for each in (root, *root.members())}
    yield f"FROM {node_image(root)} AS {stage}"
    yield from debian_lines(debian_packages(packages))
    programs = [manager.program] if manager.program else []
    commands = "\n".join((*(each.command for each in start), reachable_text(package, build_script(package))))
    if manager.name != "bun" and re.search(r"\bbunx? ", commands):
        programs.append(bun_program(root))
    if programs:  # --force replaces the Yarn of older images
        yield f"RUN npm install --global --force {' '.join(programs)}"
    if manager.program.startswith("@yarnpkg"):
        yield "ENV YARN_NODE_LINKER=node-modules"
    yield from argument_lines(project.build_args)
    install = _within(root, manager.install)
    if not is_member:
        install += f" && {_within(package, choose_manager(package).install)}"
    if chosen and chosen.adds and chosen.adds.rpartition("@")[0] not in package.dependencies:
        version = major_version(package.dependencies[chosen.package])
        install += f" && {_within(package, f'{manager.add} ' + chosen.adds.format(next=version + 3))}"
    is_plain = len(packages) == 1 and not (root.directory or _NEEDS_SOURCE.search(root.read("package.json")))
    is_plain = is_plain and not (root.has(".npmrc") or root.has("binding.gyp"))
    yield from install_lines(list(manager.files) if is_plain else [], install)
    path = f"PATH={posixpath.join('/app', root.directory, 'node_modules/.bin')}:$PATH"
    yield f"ENV NODE_ENV=production {path} {chosen.variables if chosen else ''}".rstrip()
    rows = [(each, row) for each in packages if (row := find_framework(each))]
    prefixes = tuple(dict.fromkeys(prefix for _, row in rows for prefix in row.public))
    yield from variable_lines(root, prefixes)
    for each in {each.directory: each for each in (package, *(each for each, _ in rows))}.values():
        admit_env_files(each, prefixes, is_kept=bool(start) or stage == "assets")
    if start and "@tailwindcss/vite" in package.dependencies:
        yield "# If Tailwind read the client's output, the server would link to a style sheet that does not exist."
        yield "RUN " + _within(package, r"printf '\n/.output\n/dist\n/build\n' >> .gitignore")
    yield from (f"RUN {each}" for each in _build_commands(root, package, manager))


def _check_workspace(root: Package) -> None:
    if not root.members() and any(each.startswith("workspace:") for each in root.dependencies.values()):
        raise BadRequest(
            "it depends on other packages of a workspace, so deploy the workspace's root, with a Procfile such as "
            "`web: cd apps/web && npm start`"
        )


def _build_commands(root: Package, package: Package, manager: Manager) -> Iterator[str]:
    """A workspace's own build script knows the order of its packages."""
    for each in {each.directory: each for each in (package, *root.members())}.values():
        is_generated = "prisma generate" in "".join(each.scripts.get(name, "") for name in ("postinstall", "build"))
        if "prisma" in each.dependencies and each.has("prisma/schema.prisma") and not is_generated:
            yield _within(each, "npx prisma generate")
    # The server validates its variables when it starts. The build has none.
    skip = "SKIP_ENV_VALIDATION=1 " * any(each.startswith("@t3-oss/env") for each in package.dependencies)
    if script := build_script(root):
        is_turbo = package is not root and re.fullmatch("turbo (run )?build", root.scripts[script])
        if is_turbo and PLAIN_PATH.fullmatch(package.manifest.name):  # by default, Turborepo hides most variables
            yield _within(root, f"{skip}turbo run build --env-mode=loose --filter={package.manifest.name}...")
        else:
            yield _within(root, f"{skip}{manager.name} run {script}")
        if package.directory == root.directory or root.members() or package.directory in root.scripts[script]:
            return
    for each in _build_order(root, package):
        if script := build_script(each):
            yield _within(each, f"{skip}{manager.name} run {script}")
        elif each is package and (row := find_framework(each)) and row.build:
            yield _within(each, f"{skip}{'npx ' * (each is not root and not row.build.startswith('node '))}{row.build}")


def _build_order(root: Package, package: Package) -> list[Package]:
    """Return the package, after the members of the workspace that it depends on."""
    unvisited = {each.manifest.name: each for each in root.members() if each.directory != package.directory}
    order, stack = [], [package]
    while stack:
        if (name := next(filter(unvisited.__contains__, stack[-1].dependencies), None)) is None:
            order.append(stack.pop())
        else:
            stack.append(unvisited.pop(name))
    return order


def _within(package: Package, command: str) -> str:
    if package.directory and not PLAIN_PATH.fullmatch(package.directory):
        raise BadRequest(f"the directory {package.directory[:60]!r} needs a name of letters, digits and hyphens")
    return f"(cd {package.directory} && {command})" if package.directory else command


def _server_lines(steps: list[ScriptStep]) -> Iterator[str]:
    last = steps[-1]
    if found := re.search(r" ([\w./-]*?)\.next/standalone/([\w./-]*)server\.js", last.command):
        source, target = (last.package.path(each) or "." for each in (found[1], found[0].strip()[: -len("server.js")]))
        public = f" && cp -r {source}/public {target}/" * last.package.has(f"{found[1]}public/")
        yield f"RUN cp -r {source}/.next/static {target}/.next/{public}"  # Next.js leaves these to a CDN
        steps = [*steps[:-1], last._replace(assignments=f"HOSTNAME=0.0.0.0 {last.assignments}")]
    port = _port(last)
    yield f"# `orchestr8 deploy` runs the release command and the workers of a Procfile.\n{PROCFILE_LABEL}"
    yield f"ENV HOST=0.0.0.0 PORT={port}\nEXPOSE {port}"
    yield "# As process 1, a server without a handler would ignore SIGTERM. The shell passes it on, and waits."
    command = shell_text(steps)
    command += "\n" * ("#" in command)  # ends a comment
    script = f"trap 'kill $!' TERM INT; ( {command} ) & wait $! || wait $!"
    yield f"CMD {json.dumps(['sh', '-c', script])}"


def _port(step: ScriptStep) -> int:
    """Return the port that a command or its main file insists on. Most take it from $PORT."""
    ports = re.findall(r"(?:\bPORT=|(?:--port|--listen| -p| -l)[ =])([0-9]{2,5})\b", step.assignments + step.command)
    names = [step.command.split()[-1] + each for each in ("", ".js", "/index.js")]
    sources = [re.sub(r"^(?:\./)?dist/(?:src/)?(.*)\.js$", r"src/\1.ts", each) for each in names]
    text = "".join(map(step.package.read, sources))
    ports += re.findall(r"\.listen\( *([0-9]{2,5})\b", text)
    if not re.search(r"env\W{1,2}PORT|\{ *PORT\b", text):
        ports += re.findall(r"(?:(?:listen|erve)\(\{[^{}]{0,200}\bport:|\b(?:port|PORT) =) *([0-9]{2,5})\b", text)
    return next((each for each in map(int, ports) if 0 < each < 65536), _PORT)
