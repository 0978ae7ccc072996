"""Install and start a Python project."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator

from orchestr8.applications.procfile import shell_script
from orchestr8.applications.starter.instructions import NO_COMMAND, argument_lines, debian_lines, server_lines
from orchestr8.applications.starter.node import asset_stage, has_build
from orchestr8.applications.starter.project import SourceTree
from orchestr8.applications.starter.python_application import (
    PythonApplication,
    find_applications,
    import_root,
    only_application,
    start_command,
)
from orchestr8.applications.starter.python_dependencies import (
    PLAIN_PATH,
    Dependencies,
    find_dependencies,
    find_manifest,
    is_package,
    pyproject_table,
)
from orchestr8.applications.starter.python_django import DjangoProject, asgi_application, django_lines, find_django
from orchestr8.applications.starter.python_frameworks import DJANGO, SERVER_LIBRARIES
from orchestr8.applications.starter.versions import base_image
from orchestr8.errors import BadRequest

_PORT = 8000
_PYTHON_COMMAND = re.compile(r"(?im)^web *:.*\b(?:python[0-9.]*|gunicorn|uvicorn|daphne|hypercorn|waitress|uv|flask)\b")
_NODE_COMMAND = re.compile(r"(?im)^web *: *(?:\w+=\S* +)*+(?:node|npm|npx|pnpm|yarn)\b[^;&\n]*$")
_NODE_SERVER = re.compile(r'"(express|fastify|koa|hono|next|nuxt|@nestjs/core)" *:')
_NOT_A_FRONT_END = {"static", "staticfiles", "vendor", "docs", "tests", "e2e", "examples"}
_DEVELOPMENT_COMMAND = re.compile(r"\brunserver|\b(?:flask|quart) (?:\S+ ){0,6}run\b|\bfastapi dev\b")
_DEVELOPMENT_CALL = re.compile(r"\b(?:app|application|socketio|bottle)\.run\(|\breload *= *True|\bserve\(\)")
_FIXED_PORT = re.compile(r"(?:(?:--port|\.port)[ =]|(?:-b|--bind)[ =]?[\w.\[\]:]*:|daphne .*-p )([1-9][0-9]{3})\b")


def is_python(project: SourceTree) -> bool:
    """A Node.js project or a static site may have Python's files only for its tools."""
    if not find_manifest(project):
        return False
    if not project.first("package.json", "index.html") or _PYTHON_COMMAND.search(project.read("Procfile")):
        return True
    if _NODE_COMMAND.search(project.read("Procfile")):
        return False
    return bool(find_applications(project) or find_django(project))


def python_lines(project: SourceTree, web: str) -> Iterator[str]:
    """``web`` is the Procfile's command, or "". Raises BadRequest."""
    dependencies, django = find_dependencies(project), find_django(project)
    command, roots = _start_command(project, django, web)
    if (front_end := _find_front_end(project, web)) is not None:
        yield from asset_stage(project, front_end)
    yield f"FROM {_base_image(project)}"
    yield from debian_lines(dependencies.debian_packages)
    libraries = [each for program, each in SERVER_LIBRARIES.items() if program in command]
    if django and django.has_static_files:
        libraries.append("whitenoise")
    yield from _install_lines(project, dependencies, libraries, has_data=bool(django))
    if front_end is not None:
        yield "# The Python application must serve these files.\nCOPY --from=assets --chown=1000:1000 /app ."
    if is_package(project):
        yield "RUN pip install --no-deps --editable ."
    search_path = ":".join(dict.fromkeys(posixpath.join("/app", each).rstrip("/") for each in roots))
    yield f"ENV PYTHONPATH={search_path} FORWARDED_ALLOW_IPS=*" + " UVICORN_HOST=0.0.0.0" * ("uvicorn" in web)
    if django:
        yield from django_lines(project, django)
        if django.has_static_files and "collectstatic" not in command:
            command = f"{django.collect_command} && {shell_script(command)}"
    else:
        _warn_about_data(project)
    yield from server_lines(command, int(port[1]) if (port := _FIXED_PORT.search(command)) else _PORT)


def _base_image(project: SourceTree) -> str:
    stated = {each: project.read(each) for each in (".python-version", "runtime.txt")}
    if stated[".python-version"].strip() in ("latest", "system"):
        del stated[".python-version"]
    for key in ("python_version", "requires-python", "python"):
        for file in ("Pipfile", "pyproject.toml", "pylock.toml"):
            if found := re.search(rf"""(?m)^{re.escape(key)} *= *["']([^"'\n]*)""", project.read(file)):
                stated.setdefault(file, found[1])
    return base_image("python", "3.13", project, stated)


def _install_lines(project: SourceTree, found: Dependencies, libraries: list[str], *, has_data: bool) -> Iterator[str]:
    """Copying the manifests first keeps the dependencies cached when only the code changes."""
    # The user's own ignore file may let their environment overwrite ours.
    is_exposed = project.has(".dockerignore") and ".venv" not in project.read(".dockerignore")
    environment = "/opt/venv" if is_exposed or project.has(".containerignore") else "/app/.venv"
    yield from argument_lines(project.build_args)
    yield "ENV PIP_NO_CACHE_DIR=1 PYTHONUNBUFFERED=1"
    if found.tool:
        yield f"RUN pip install {found.tool}"
    directories = " ".join(("/app", *["/opt/venv"] * (environment == "/opt/venv"), *["/data"] * has_data))
    yield f"RUN mkdir -p {directories} && chown 1000:1000 {directories}\nUSER 1000:1000\nWORKDIR /app"
    yield f"RUN python -m venv {environment}\nENV HOME=/tmp VIRTUAL_ENV={environment} PATH={environment}/bin:$PATH"
    if found.tool == "uv":
        yield "ENV UV_NO_CACHE=1 UV_NO_SYNC=1 UV_PROJECT_ENVIRONMENT=$VIRTUAL_ENV UV_PYTHON=$VIRTUAL_ENV/bin/python"
    if "version" in str(pyproject_table(project, "project").get("dynamic")):  # the build has no .git
        yield "ARG SETUPTOOLS_SCM_PRETEND_VERSION=0 PDM_BUILD_SCM_VERSION=0"
    source = "COPY --chown=1000:1000 . ."
    for directory in sorted(set(map(posixpath.dirname, found.manifests))):
        files = " ".join(each for each in found.manifests if posixpath.dirname(each) == directory)
        yield f"COPY --chown=1000:1000 {files} {directory or '.'}/"
    yield from () if found.manifests else [source]
    # pip keeps a version that the project has locked.
    yield f"RUN {found.install}" + f" && pip install {' '.join(libraries)}" * bool(libraries)
    yield from [source] if found.manifests else ()


def _start_command(project: SourceTree, django: DjangoProject | None, web: str) -> tuple[str, list[str]]:
    """Return the command, and the directories from which it imports."""
    roots = [django.root if django else "", "", *["src"] * project.has("src/")]
    *preparation, server = re.split("(&&|;)", re.sub(r" --reload(?!\S)", "", web))
    is_simple = not re.search("[&|]", server) and not re.search("['\"(]", "".join(preparation))
    if web and not _is_development_server(project, server if is_simple else web):
        if preparation and is_simple and server.strip().partition(" ")[0] in SERVER_LIBRARIES:
            server = f" {shell_script(server.strip())}"
        return "".join((*preparation, server)), roots
    candidates = find_applications(project)
    if django:
        asgi = asgi_application(project, django)
        candidates = [each for each in candidates if each.framework.name != DJANGO.name or not asgi]
        candidates += [asgi] if asgi else []
    if web:
        candidates = [each for each in candidates if each.path in server] or candidates
        if len(candidates) != 1 or not is_simple or re.match(r"\s*\w+=", server):
            raise BadRequest("the Procfile's `web` starts a development server, so use gunicorn or uvicorn there")
        project.warnings.append("the Procfile's `web` starts a development server, which the Dockerfile replaces")
    if not candidates:
        raise BadRequest(f"no Python web application was found: {NO_COMMAND}")
    application = only_application(project, candidates)
    root = _application_root(project, django, application)
    command = start_command(application, root)
    if not django and application.name and _expects_own_directory(project, root):
        preparation += (f"{' ' * bool(preparation)}cd /app/{root} ", "&&")
    return (f"{''.join(preparation)} {shell_script(command)}" if preparation else command), [root, *roots]


def _application_root(project: SourceTree, django: DjangoProject | None, application: PythonApplication) -> str:
    if not (django and application.framework.name == DJANGO.name):
        return import_root(project, application.path)
    source = posixpath.join(django.root, "src")
    return source if application.path.startswith(f"{source}/") and "src." not in django.settings_module else django.root


def _expects_own_directory(project: SourceTree, root: str) -> bool:
    return bool(root) and any(project.has(f"{root}/{each}") > project.has(each) for each in ("static/", "templates/"))


def _is_development_server(project: SourceTree, command: str) -> bool:
    script = re.search(r"\bpython[0-9.]* +(?:-u +)?(?:-m +([\w.]+)|(\S+\.py))", command)
    text = project.read(script[2] or script[1].replace(".", "/") + ".py") if script else ""
    has_real_server = re.search(r"waitress|gevent|eventlet|gunicorn|sanic", text)
    return bool(_DEVELOPMENT_COMMAND.search(command) or (_DEVELOPMENT_CALL.search(text) and not has_real_server))


def _warn_about_data(project: SourceTree) -> None:
    sources = (each for each in project.walk("", 2) if each.endswith(".py") and "test" not in each)
    if path := next(
        (each for each in sources if re.search(r"sqlite3\.connect|sqlite\S{0,20}:///", project.read(each))), ""
    ):
        project.warnings.append(f"{path!r} can use SQLite, whose file is lost with each pod unless it is on a --volume")
    if config := project.first("alembic.ini", "migrations/alembic.ini"):
        command = "alembic upgrade head" if config == "alembic.ini" else "flask db upgrade"
        if not re.search("release:|upgrade", project.read("Procfile")):
            project.warnings.append(f"no migrations run until a Procfile has a line such as `release: {command}`")


def _find_front_end(project: SourceTree, web: str) -> str | None:
    """Return the directory of the Node.js project that builds the assets."""
    directories = [posixpath.dirname(each) for each in project.walk("", 3) if f"/{each}".endswith("/package.json")]
    directories = [each for each in directories if _NOT_A_FRONT_END.isdisjoint(each.split("/"))]
    for each in () if web else directories:
        path = posixpath.join(each, "package.json")
        if server := _NODE_SERVER.search(project.read(path)):
            raise BadRequest(
                f"it has a Python server, and {path} has {server[1]}, "
                "so deploy them from separate directories, or choose one with `web: COMMAND` in a Procfile"
            )
    built = [each for each in directories if (not each or PLAIN_PATH.fullmatch(each)) and has_build(project, each)]
    if built[1:] and built[0]:
        raise BadRequest(f"both {built[0]} and {built[1]} have assets to build, so write a Dockerfile")
    return next(iter(built), None)
