"""Choose the tool that installs a Python project's dependencies, and the Debian packages that they need."""

from __future__ import annotations

import json
import posixpath
import re
import tomllib
from typing import Any, NamedTuple

from orchestr8.applications.starter.project import SourceTree
from orchestr8.errors import BadRequest


class PythonTool(NamedTuple):
    """``requirement`` installs the tool. ``command`` installs the dependencies, but not the project itself."""

    requirement: str
    command: str
    group_option: str = ""


_UV = PythonTool("uv", "uv sync --active --inexact --locked --no-dev --no-install-project", "--group")
_UV_PIP = PythonTool("uv", "uv pip install -r {file}")
_POETRY = PythonTool("poetry", "poetry install --no-cache --no-root --only main", "--only")
_PIPENV = PythonTool("pipenv", "pipenv install --deploy --clear")
_PIP = PythonTool("", "pip install -r {file}")
_LOCKS = {
    "uv.lock": _UV,
    "poetry.lock": _POETRY,
    "pdm.lock": PythonTool("'pdm[locked]'", "pdm --no-cache sync --no-self --prod"),  # newer libraries have broken PDM
    "Pipfile.lock": _PIPENV,
}
_TOOLS = {
    **_LOCKS,
    "pylock.toml": _UV_PIP,
    **dict.fromkeys(("requirements.txt", "requirements/production.txt", "requirements/prod.txt"), _PIP),
    "Pipfile": PythonTool("pipenv", "pipenv install --clear"),
    "pyproject.toml": _UV_PIP,
    "setup.py": PythonTool("", "pip install --editable ."),
}
_COMPILER = "gcc libc6-dev"
# The libraries that have no wheel for Linux, or that load a library or run a program of the system.
_DEBIAN_PACKAGES = {
    "psycopg": "libpq5",
    "psycopg-c": f"{_COMPILER} libpq-dev",
    "psycopg2": f"{_COMPILER} libpq-dev",
    "mysqlclient": f"{_COMPILER} libmariadb-dev pkg-config",
    "mariadb": f"{_COMPILER} libmariadb-dev",
    "pyodbc": "unixodbc",
    "python-ldap": f"{_COMPILER} libldap2-dev libsasl2-dev",
    "uwsgi": _COMPILER,
    "pycairo": f"{_COMPILER} libcairo2-dev pkg-config",
    "cairocffi": "libcairo2",
    "cairosvg": "libcairo2",
    "weasyprint": "libharfbuzz-subset0 libpango-1.0-0 libpangoft2-1.0-0",
    "opencv-python": "libgl1 libglib2.0-0",
    "python-magic": "libmagic1",
    "pdf2image": "poppler-utils",
    "pydub": "ffmpeg",
    "pytesseract": "tesseract-ocr",
}
_PRODUCTION_GROUPS = ("prod", "production")
_INCLUDED_FILES_MAX = 50
_INCLUDE = re.compile(r"(?m)^[ \t]*+(?:-[rc]|--requirement|--constraint)[ \t=]*+(\S+)")
_REQUIREMENT = re.compile(r"""(?m)(?:^[ \t]*+|["'])([A-Za-z][\w.-]*+)(?: ?\[([\w, -]*+)\])?""")
_LOCAL_PATH = re.compile(r"(?m)^[ \t]*+(?:-e|--editable|-f|--find-links|\.|[\w-]++/)|\bfile:")
_LOCAL_SOURCE = re.compile(r'workspace|\b(?:path|directory)"? *[=:]|\bfile:|dynamic')
PLAIN_PATH = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_./-]*")  # needs no quotes in a Dockerfile or a shell


class Dependencies(NamedTuple):
    """``manifests`` are the files that ``install`` reads. They are empty if it needs the whole project."""

    tool: str
    install: str
    manifests: list[str]
    debian_packages: list[str]


def find_manifest(project: SourceTree) -> str:
    return project.first(*_TOOLS)


def find_dependencies(project: SourceTree) -> Dependencies:
    """Raises BadRequest."""
    if (locks := [*filter(project.has, _LOCKS)])[1:]:
        raise BadRequest(f"it has both {locks[0]} and {locks[1]}, so delete the one that you do not use")
    file = find_manifest(project)
    tool = _choose_tool(project, file)
    if tool is _PIP:
        files = _requirements_files(project, file)
    else:
        files = sorted(filter(project.has, {file, "pyproject.toml", "Pipfile", "uv.toml", "poetry.toml", "pdm.toml"}))
    text = re.sub(r"(?m)^[ \t]*+#.*", "", "\n".join(map(project.read, files)))
    needs_source = file == "setup.py" or (_LOCAL_PATH if tool is _PIP else _LOCAL_SOURCE).search(text)
    if needs_source:  # the project and its members have dependencies too
        members = (each for each in project.walk("", 2) if posixpath.basename(each) in ("pyproject.toml", "setup.py"))
        text = "\n".join((text, *map(project.read, members)))
    packages = [name for each in _library_names(text) for name in _DEBIAN_PACKAGES.get(each, "").split()]
    if re.search(r'\bgit\+|\bgit"? *[=:]', text):
        packages.append("git")
    install = " ".join((tool.command.replace("{file}", file), *_options(project, tool)))
    is_plain = all(map(PLAIN_PATH.fullmatch, files))
    return Dependencies(tool.requirement, install, files if is_plain and not needs_source else [], packages)


def is_package(project: SourceTree) -> bool:
    """Return whether the project itself can be installed. `poetry init` declares a build system without a package."""
    if not pyproject_table(project, "build-system"):
        return False
    poetry = pyproject_table(project, "tool", "poetry")
    switches = (
        poetry.get("package-mode"),
        pyproject_table(project, "tool", "pdm").get("distribution"),
        pyproject_table(project, "tool", "uv").get("package"),
    )
    name = re.sub(r"[.-]+", "_", str((poetry | pyproject_table(project, "project")).get("name"))).lower()
    has_code = project.first(f"src/{name}/", f"{name}/__init__.py") or pyproject_table(project, "project", "scripts")
    return bool(has_code) and False not in switches


def pyproject_table(project: SourceTree, *keys: str) -> dict[str, Any]:
    """Return {} for a missing table. Raises BadRequest."""
    try:
        table = tomllib.loads(project.read("pyproject.toml"))
    except (ValueError, RecursionError) as error:
        raise BadRequest(f"pyproject.toml is not valid TOML: {error}") from error
    for key in keys:
        table = value if isinstance(value := table.get(key), dict) else {}
    return table


def _choose_tool(project: SourceTree, file: str) -> PythonTool:
    if file == "pylock.toml" and re.search(r"""(?m)^created-by *= *["']pipenv""", project.read(file)):
        return _PIPENV
    if file == "pyproject.toml" and pyproject_table(project, "tool", "poetry", "dependencies"):
        return _POETRY
    if file == "pyproject.toml" and pyproject_table(project, "tool", "uv", "workspace"):
        return _UV._replace(command=_UV.command.replace(" --locked", ""))
    if file == "pyproject.toml" and project.has("setup.py") and not pyproject_table(project, "project"):
        return PythonTool("uv", "uv pip install --editable .")
    return _TOOLS[file]


def _options(project: SourceTree, tool: PythonTool) -> list[str]:
    groups = pyproject_table(project, "dependency-groups") | pyproject_table(project, "tool", "poetry", "group")
    options = [f"{tool.group_option} {each}" for each in _PRODUCTION_GROUPS if tool.group_option and each in groups]
    if tool.command.startswith("uv sync") and pyproject_table(project, "tool", "uv", "workspace"):
        options.append("--all-packages")
    return options


def _requirements_files(project: SourceTree, first: str) -> list[str]:
    files = [first]
    for file in files:
        for name in _INCLUDE.findall(project.read(file)):
            path = posixpath.normpath(posixpath.join(posixpath.dirname(file), name.strip("'\"")))
            if "://" in name or path in files:
                continue
            if not project.has(path):
                raise BadRequest(f"{file} includes {json.dumps(name[:100])}, which is not in the directory, so add it")
            if len(files) == _INCLUDED_FILES_MAX:
                raise BadRequest(f"{first} includes more than {_INCLUDED_FILES_MAX} files, so write a Dockerfile")
            files.append(path)
    return files


def _library_names(text: str) -> set[str]:
    """Return every word that may name a library. The extra in `psycopg[c]` installs the library `psycopg-c`."""
    names = set()
    for found in _REQUIREMENT.finditer(text):
        name = re.sub("[_.-]+", "-", found[1]).lower()
        names |= {name, *(f"{name}-{extra.strip()}" for extra in (found[2] or "").split(","))}
    return names
