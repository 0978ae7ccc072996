"""Install and start a Python project."""

from __future__ import annotations

import re
from collections.abc import Iterator

from orchestr8.applications.starter.instructions import NO_COMMAND, install_lines, server_lines
from orchestr8.applications.starter.project import Project
from orchestr8.applications.starter.versions import base_image
from orchestr8.errors import BadRequest

_INSTALLS = {
    "uv.lock": "uv sync --active --inexact --locked --no-cache --no-dev --no-install-project",
    "poetry.lock": "poetry install --no-cache --no-root --only main",
    "pdm.lock": "pdm sync --no-self --prod",
    "Pipfile.lock": "pipenv install --deploy",
    "requirements.txt": "pip install -r requirements.txt",
    "pyproject.toml": "pip install .",
}


def is_python(project: Project) -> bool:
    return bool(project.first(*_INSTALLS))


def python_lines(project: Project, web: str) -> Iterator[str]:
    """``web`` is the Procfile's command, or ""."""
    lock = project.first(*_INSTALLS)
    tool = _INSTALLS[lock].split()[0]
    manifests = sorted(filter(project.has, {lock, "pyproject.toml", "Pipfile"}))
    declared = "\n".join(map(project.read, manifests))
    stated = {each: project.read(each) for each in (".python-version", "runtime.txt")}
    for each in manifests:
        if found := re.search(
            r"""(?m)^(?:requires-python|python|python_version) *= *["'](.*)["']""", project.read(each)
        ):
            stated[each] = found[1]
    yield f"FROM {base_image('python', '3.13', project, stated)}\nENV PIP_NO_CACHE_DIR=1 PYTHONUNBUFFERED=1"
    yield "RUN python -m venv /opt/venv" + ("" if tool == "pip" else f" && pip install {tool}")
    yield "ENV VIRTUAL_ENV=/opt/venv PATH=/opt/venv/bin:$PATH FORWARDED_ALLOW_IPS=*"
    web = web or _server(project)
    install = _INSTALLS[lock]
    if (server := web.split()[0]) in ("gunicorn", "uvicorn"):  # this keeps a locked version
        install += f" && pip install {server}"
    needs_source = lock == "pyproject.toml" or re.search(r"(?m)^[-.]|workspace|\bpath *=|dynamic", declared)
    yield from install_lines([] if needs_source else manifests, install)
    if project.has("manage.py") and "whitenoise" in declared.lower():
        yield "RUN python manage.py collectstatic --no-input"
    yield from server_lines(web, 8000)


def _server(project: Project) -> str:
    is_candidate = re.compile(r"(?!test)(?:\w+|\w+/(?:wsgi|main|app))\.py").fullmatch
    for path in sorted(filter(is_candidate, project.walk("", 1)), key=len):
        if found := re.search(
            r"(?m)^(\w+)(?:: \w+)? *= *(?:\w+\.)?(FastAPI|Flask|get_wsgi_application)\(", project.read(path)
        ):
            options = (
                "uvicorn --host 0.0.0.0 --port $PORT" if found[2] == "FastAPI" else "gunicorn --bind :$PORT --threads 4"
            )
            return f"{options} {path.removesuffix('.py').replace('/', '.')}:{found[1]}"
    raise BadRequest(NO_COMMAND)
