"""Compose a first Dockerfile for a Python, Node.js or static project. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping

import msgspec

from orchestr8.applications.procfile import PROCFILE_LABEL, read_procfile, shell_script
from orchestr8.errors import BadRequest

_Files = Mapping[str, str]  # the text of each file that matches INSPECTED
_OTHER_TOOLS = ("Gemfile", "composer.json", "index.php", "go.mod", "Cargo.toml", "pom.xml", "mix.exs", "bun.lock")
_PYTHON_INSTALLS = {
    "uv.lock": "uv sync --active --inexact --locked --no-cache --no-dev --no-install-project",
    "poetry.lock": "poetry install --no-cache --no-root --only main",
    "pdm.lock": "pdm sync --no-self --prod",
    "Pipfile.lock": "pipenv install --deploy",
    "requirements.txt": "pip install -r requirements.txt",
    "pyproject.toml": "pip install .",
}
_NODE_INSTALLS = {
    "pnpm-lock.yaml": "npm install --global pnpm && pnpm install --frozen-lockfile",
    "yarn.lock": "corepack yarn install --frozen-lockfile",
    "package-lock.json": "npm ci",
    "package.json": "npm install",
}
INSPECTED = (
    *(*_OTHER_TOOLS, *_PYTHON_INSTALLS, *_NODE_INSTALLS, "Pipfile", "Procfile", "runtime.txt", ".*-version*", ".n?mrc"),
    *(
        "*.py",
        "*/wsgi.py",
        "*/main.py",
        "*/app.py",
        "server.js",
        "index.js",
        "app.js",
        "index.html",
        "public/index.html",
    ),
)
DOCKERIGNORE = (
    ".git\n**/.env\n**/.env.*\n.venv\nvenv\n**/__pycache__\n**/node_modules\n*.sqlite3\nDockerfile\n.dockerignore\n"
)
# The digits in a name such as venv311, pypy3.10 or lts/-1 are not a version of the image.
_VERSION = re.compile(r"(?<![\w.-])(?:v|c?python-?)?([0-9]{1,4}(?:\.[0-9]{1,4}){0,2})")
_NO_COMMAND = "its start command is unknown, so add a Procfile with the line `web: COMMAND`, listening on $PORT"


class _Package(msgspec.Struct):
    scripts: dict[str, str] = {}
    engines: dict[str, str] = {}


def compose_dockerfile(files: _Files) -> str:
    """Raises BadRequest."""
    web = read_procfile(files.get("Procfile", "")).get("web", "")
    if others := sorted(files.keys() & _OTHER_TOOLS):
        raise BadRequest(f"projects with {others[0]} are not supported")
    if files.keys() & _PYTHON_INSTALLS:
        lines = _python_lines(files, web)
    elif "package.json" in files:
        lines = _node_lines(files, web)
    elif files.keys() & {"index.html", "public/index.html"} and not any(each.endswith(".py") for each in files):
        lines = _static_lines("." if "index.html" in files else "public", "=404")
    else:
        raise BadRequest("it has no requirements.txt, pyproject.toml or package.json, and is not a static site")
    return "\n".join(lines) + "\n"


def _python_lines(files: _Files, web: str) -> Iterator[str]:
    lock = next(filter(files.__contains__, _PYTHON_INSTALLS))
    tool = _PYTHON_INSTALLS[lock].split()[0]
    manifests = sorted(files.keys() & {lock, "pyproject.toml", "Pipfile"})
    declared = "\n".join(files[each] for each in manifests)
    required = re.findall(r"""(?m)^(?:requires-python|python|python_version) *= *["'](.*)["']""", declared)
    stated = [files.get(".python-version"), files.get("runtime.txt"), *required]
    yield f"FROM {_base_image('python', '3.13', files, stated)}\nENV PIP_NO_CACHE_DIR=1 PYTHONUNBUFFERED=1"
    yield "RUN python -m venv /opt/venv" + ("" if tool == "pip" else f" && pip install {tool}")
    yield "ENV VIRTUAL_ENV=/opt/venv PATH=/opt/venv/bin:$PATH FORWARDED_ALLOW_IPS=*"
    web = web or _python_server(files)
    install = _PYTHON_INSTALLS[lock]
    if (server := web.split()[0]) in ("gunicorn", "uvicorn"):  # this keeps a locked version
        install += f" && pip install {server}"
    needs_source = lock == "pyproject.toml" or re.search(r"(?m)^[-.]|workspace|\bpath *=|dynamic", declared)
    yield from _install_lines([] if needs_source else manifests, install)
    if "manage.py" in files and "whitenoise" in declared.lower():
        yield "RUN python manage.py collectstatic --no-input"
    yield from _server_lines(web, 8000)


def _python_server(files: _Files) -> str:
    for path in sorted(filter(re.compile(r"(?!test)[\w/]+\.py").fullmatch, files), key=len):
        if found := re.search(
            r"(?m)^(\w+)(?:: \w+)? *= *(?:\w+\.)?(FastAPI|Flask|get_wsgi_application)\(", files[path]
        ):
            options = (
                "uvicorn --host 0.0.0.0 --port $PORT" if found[2] == "FastAPI" else "gunicorn --bind :$PORT --threads 4"
            )
            return f"{options} {path.removesuffix('.py').replace('/', '.')}:{found[1]}"
    raise BadRequest(_NO_COMMAND)


def _node_lines(files: _Files, web: str) -> Iterator[str]:
    try:
        package = msgspec.json.decode(files["package.json"], type=_Package)
    except (msgspec.DecodeError, RecursionError) as error:
        raise BadRequest(f"package.json: {error}") from error
    lock = next(filter(files.__contains__, _NODE_INSTALLS))
    build = package.scripts.get("build", "")
    stated = [files.get(".nvmrc"), files.get(".node-version"), package.engines.get("node")]
    yield f"FROM {_base_image('node', '24', files, stated)} AS build"
    needs_source = ".npmrc" in files or re.search(r'"(workspaces|\w*install|prepare)"|"file:', files["package.json"])
    manifests = [] if needs_source or not lock.startswith("package") else ["package*.json"]
    yield from _install_lines(manifests, _NODE_INSTALLS[lock])
    yield "ENV NODE_ENV=production" + ("\nRUN npm run build" if build else "")
    if not re.fullmatch(r"(vite|astro|react-scripts)\b.*|", package.scripts.get("start", "")):  # development servers
        web = web or "npm start"
    if not web and (bundler := re.search(r"\b(vite|astro|react-scripts) build", build)):
        yield from _static_lines(f"--from=build /app/{'build' if 'react' in bundler[1] else 'dist'}", "/index.html")
    elif web := web or next((f"node {each}" for each in ("server.js", "index.js", "app.js") if each in files), ""):
        yield from _server_lines(web, 3000)
    else:
        raise BadRequest(_NO_COMMAND)


def _base_image(name: str, default: str, files: _Files, stated: list[str | None]) -> str:
    """A range gives its lower bound, unless it is open and includes the default."""
    pinned = re.findall(rf"(?m)^{re.escape(name)}\w*[ \t](.*)", files.get(".tool-versions", ""))
    text = next(filter(None, (re.sub("#.*", "", each or "").strip() for each in (*pinned, *stated))), "")
    if text in ("", "*", "node", "lts/*"):
        return f"{name}:{default}-slim"
    if not (found := _VERSION.search(re.sub(r"(<=?|!=) *[\d.*]+", "", text))):
        raise BadRequest(f"the {name} version {text[:40]!r} is unclear, so write a number in .{name}-version")
    parts = found[1].split(".")[: default.count(".") + 1 if re.search("[>^~]", text) else None]
    is_open = text.startswith(">") and "<" not in text and [*map(int, parts)] < [*map(int, default.split("."))]
    return f"{name}:{default if is_open else '.'.join(parts)}-slim"


def _install_lines(manifests: list[str], install: str) -> Iterator[str]:
    """Copying the manifests first keeps the dependencies cached when only the code changes."""
    source = "COPY --chown=1000:1000 . ."
    yield "WORKDIR /app"
    yield f"COPY {' '.join(manifests)} ./" if manifests else source
    yield f"RUN {install} && chown -R 1000:1000 ."
    yield from [source] if manifests else ()
    yield "USER 1000:1000\nENV HOME=/tmp"


def _server_lines(command: str, port: int) -> Iterator[str]:
    yield f"# `orchestr8 deploy` runs the release command and the workers of a Procfile.\n{PROCFILE_LABEL}"
    yield f"ENV PORT={port}\nEXPOSE {port}\nCMD {json.dumps(['sh', '-c', shell_script(command)])}"


def _static_lines(source: str, fallback: str) -> Iterator[str]:
    yield "FROM nginxinc/nginx-unprivileged:stable-alpine\nCOPY <<'EOF' /etc/nginx/conf.d/default.conf"
    yield f"server {{\n  listen 8080;\n  root /site;\n  absolute_redirect off;\n  try_files $uri $uri/ {fallback};"
    yield "  location ~ /\\.(?!well-known/) { return 404; }\n}\nEOF"
    yield f"COPY --chown=101 {source} /site\nUSER 101\nEXPOSE 8080"
