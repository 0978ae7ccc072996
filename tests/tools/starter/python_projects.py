"""Generate Python projects with each tool's own commands. Each has a page, an asset, and a value from the build."""

from __future__ import annotations

import dataclasses
import shutil
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from orchestr8.applications.procfile import effective_procfile
from orchestr8.applications.procfile_options import procfile_options
from orchestr8.applications.starter.dockerfile import compose_starter
from orchestr8.applications.starter.project import SourceTree
from orchestr8.cli.applications.deploy.starter import FilesOnDisk
from orchestr8.errors import BadRequest
from orchestr8.util.trees import remove_tree
from tests.tools.starter.images import CERTIFICATES, PODMAN, RECIPES, RUN_OPTIONS, STATE, ensure_image
from tests.tools.starter.trial import Trial, download_options

# conda-forge writes the directory of the installation into scripts and into the compiler's options.
_PYTHON = rf"""
COPY prefix /opt/python
RUN old=$(grep -om1 '/[^ "]*/prefix' /opt/python/bin/pip) && rm -rf /opt/python/compiler_compat \
  && grep -rlIF "$old" /opt/python/bin /opt/python/lib/python3*/_sysconfig* | xargs sed -i "s|$old|/opt/python|g"
ENV PATH=/opt/python/bin:$PATH PIP_CERT={CERTIFICATES} SSL_CERT_FILE={CERTIFICATES} REQUESTS_CA_BUNDLE={CERTIFICATES}
ENV PIP_COMPILE=0 PIP_DISABLE_PIP_VERSION_CHECK=1
"""
RECIPES.append((r"python:([\d.]+)-slim", r"python=\1", _PYTHON))

_INSTALL_TOOLS = """
for each in uv poetry pdm pipenv django; do
  test -e /tools/$each/done && continue
  python -m venv /tools/$each; /tools/$each/bin/pip install -q $each; touch /tools/$each/done
done
export PATH=$PATH:/tools/uv/bin:/tools/poetry/bin:/tools/pdm/bin:/tools/pipenv/bin:/tools/django/bin
"""
# Each creates the directory `shop`, with $LIBRARIES and with a library for development only.
_GENERATORS = {
    "pip": "mkdir shop; cd shop; pip install -qt /v $LIBRARIES; pip freeze --path /v >requirements.txt",
    "uv": "uv init --vcs none shop; cd shop; uv add --no-sync $LIBRARIES; uv add --no-sync --dev iniconfig",
    "poetry": "poetry new shop; cd shop; poetry add --lock $LIBRARIES; poetry add --lock --group dev iniconfig",
    "pdm": "pdm new -n --no-git shop; cd shop; pdm add --no-sync $LIBRARIES; pdm add --no-sync -d iniconfig",
    "pipenv": "mkdir shop; cd shop; pipenv install $LIBRARIES; pipenv install --dev iniconfig",
    "pipfile": "mkdir shop; cd shop; echo '[packages]' >Pipfile; pipenv install $LIBRARIES",
    "pylock": "mkdir shop; cd shop; pip lock -q $LIBRARIES",
    "unlocked": "uv init --vcs none shop; cd shop; uv add --frozen $LIBRARIES",
    "list": "mkdir -p shop/requirements; cd shop; echo '-r requirements/base.txt' >requirements.txt; "
    "printf '%s\\n' $LIBRARIES >requirements/base.txt",
    "workspace": "uv init --vcs none --bare shop; cd shop; uv init --vcs none --package packages/store; "
    "uv add --no-sync --package store $LIBRARIES",
}
_VALUE = """\
import importlib.util, six
VALUE = f"six {six.__version__}, development {bool(importlib.util.find_spec('iniconfig'))}"
PAGE = f'<link rel="stylesheet" href="/static/site.css">{VALUE}'
"""
_EXPECTED = "six 1.16.0, development False"
_DJANGO_URLS = f"""{_VALUE}
from django.contrib.auth.models import User
from django.http import HttpResponse
urlpatterns.append(path("", lambda request: HttpResponse(f"{{PAGE}} {{User.objects.count()}} users")))
"""
_DJANGO_SETTINGS = """
import os
SECRET_KEY = os.environ["SECRET_KEY"]
DEBUG = False
STATICFILES_DIRS = [BASE_DIR / "static"]
"""
_MANIFEST = 'STORAGES = {"staticfiles": {"BACKEND": "whitenoise.storage.CompressedManifestStaticFilesStorage"}}\n'
_FLASK = """from flask import Flask
def create_app(config=None):
    app = Flask(__name__)
    app.get("/")(lambda: PAGE)
    return app
"""
_FASTAPI = """from pathlib import Path
from fastapi import FastAPI, responses, staticfiles
app = FastAPI()
app.get("/")(lambda: responses.HTMLResponse(PAGE))
app.mount("/static", staticfiles.StaticFiles(directory=Path(__file__).with_name("static")))
"""
_OTHER_FRAMEWORKS = {
    "bottle": "import bottle\napp = bottle.Bottle()\napp.get('/')(lambda: VALUE)",
    "falcon": "import falcon\napp = falcon.App()\napp.add_sink(lambda _, response: setattr(response, 'text', VALUE))",
    "starlette": "from starlette import applications, responses\napp = applications.Starlette()\n"
    "app.add_route('/', lambda _: responses.Response(VALUE))",
    "litestar": "from litestar import Litestar, get\n@get('/')\nasync def home() -> str: return VALUE\n"
    "app = Litestar([home])",
    "quart": "from quart import Quart\napp = Quart(__name__)\napp.get('/')(lambda: VALUE)",
    "sanic": "from sanic import Sanic, text\napp = Sanic('shop')\n@app.get('/')\ndef home(_): return text(VALUE)",
    "python-fasthtml": "from fasthtml.common import *\napp, rt = fast_app()\n@rt\ndef index(): return VALUE\nserve()",
    "aiohttp": "from aiohttp import web\napp = web.Application()\n"
    "async def home(_): return web.Response(text=VALUE)\napp.router.add_get('/', home)",
    "streamlit": "import streamlit\nstreamlit.write(VALUE)",
}
_VITE = {
    "frontend/package.json": '{"scripts": {"build": "vite build"}, "devDependencies": {"vite": "*"}}',
    "frontend/vite.config.mjs": "export default {base: '/static/', build: {outDir: '../static'}}",
    "frontend/index.html": '<script type="module" src="main.js"></script>',
    "frontend/main.js": "console.log(`mode ${import.meta.env.MODE}`)",
}


@dataclasses.dataclass(frozen=True)
class _Recipe:
    """The texts of ``files`` are appended to what the generator and then ``script`` have written."""

    generator: str
    libraries: str
    files: Mapping[str, str]
    script: str = ""
    pages: Mapping[str, str] = dataclasses.field(default_factory=lambda: {"/": _EXPECTED})


def _django(generator: str, libraries: str = "", settings: str = "", files: Mapping[str, str] | None = None) -> _Recipe:
    own = {"config/urls.py": _DJANGO_URLS, "config/settings.py": _DJANGO_SETTINGS + settings, "static/site.css": "a{}"}
    pages = {"/": f"{_EXPECTED} 0 users", "/admin/": "Log in"} | ({"/static/index.html": "production"} if files else {})
    return _Recipe(
        generator, f"django {libraries}", {**own, **(files or {})}, "django-admin startproject config .", pages
    )


def _module(generator: str, libraries: str, code: str) -> _Recipe:
    """The code lies where the generator has put the package, and then imports that package."""
    package = {"workspace": "packages/store/src/store/"} | dict.fromkeys(("uv", "poetry", "unlocked"), "src/shop/")
    directory = package.get(generator, "")
    imports = f"import importlib.metadata\nimportlib.metadata.version({Path(directory).name!r})\n" * bool(directory)
    files = {f"{directory}web.py": imports + _VALUE + code, f"{directory}static/site.css": "a{}"}
    return _Recipe(generator, libraries, files)


def _recipes() -> Iterator[tuple[str, _Recipe]]:
    for tool in ("pip", "uv", "poetry", "pdm", "pipenv"):
        yield f"{tool}-django", _django(tool)
        yield f"{tool}-flask", _module(tool, "flask", _FLASK)
        yield f"{tool}-fastapi", _module(tool, "fastapi", _FASTAPI)
    for tool in ("pipfile", "pylock", "unlocked", "workspace"):
        yield f"{tool}-flask", _module(tool, "flask", _FLASK)
    yield "django-whitenoise", _django("list", "whitenoise", _MANIFEST)
    yield "django-vite", _django("list", files=_VITE)
    for driver, module in (("psycopg", "psycopg"), ("psycopg2", "psycopg2"), ("mysqlclient", "MySQLdb")):
        yield f"flask-{driver}", _module("list", f"flask {driver}", f"import {module}\n{_FLASK}")
    for library, code in _OTHER_FRAMEWORKS.items():
        pages = {"/": "Streamlit" if library == "streamlit" else _EXPECTED}
        yield library, _Recipe("list", library, {"main.py": f"{_VALUE}{code}\n"}, pages=pages)


def python_trials(names: Sequence[str]) -> Iterator[Trial]:
    """Generate the projects with these names, or else all. This downloads packages."""
    for name, recipe in _recipes():
        if not names or name in names:
            yield with_release(Trial(name, _generate(name, recipe), recipe.pages, variables={"SECRET_KEY": "secret"}))


def with_release(trial: Trial) -> Trial:
    """Add the release command that `deploy` would run, and an empty volume that it shares with the server."""
    project = SourceTree(FilesOnDisk(trial.directory))
    try:
        procfile = effective_procfile(compose_starter(project).dockerfile, lambda: project.read("Procfile"))
    except BadRequest:
        return trial
    volume = _empty_directory(STATE / "volumes" / trial.name)
    shutil.chown(volume, 1000)
    options = (*trial.run_options, f"--volume={volume}:/data")
    command = procfile_options(procfile, str, ()).release_command or ""
    return dataclasses.replace(trial, release_command=command, run_options=options)


def _empty_directory(path: Path) -> Path:
    if path.exists():
        remove_tree(path)
    path.mkdir(parents=True)
    return path


def _generate(name: str, recipe: _Recipe) -> Path:
    ensure_image(image := "python:3.13-slim")
    parent = _empty_directory(STATE / "python-projects" / name)
    (tools := STATE / "python-tools").mkdir(exist_ok=True)
    options = [f"--volume={parent}:/out", f"--volume={tools}:/tools", "--workdir=/out", *RUN_OPTIONS]
    options.append(f"--env=LIBRARIES=six==1.16.0 {recipe.libraries}")
    script = "\n".join((_INSTALL_TOOLS, _GENERATORS[recipe.generator], recipe.script))
    command = [*PODMAN, "run", "--rm", *download_options(), *options, f"docker.io/library/{image}", "sh", "-ec", script]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"cannot generate {name}: {done.stdout}{done.stderr}"
    for path, text in recipe.files.items():
        (file := parent / "shop" / path).parent.mkdir(parents=True, exist_ok=True)
        with file.open("a") as opened:
            opened.write(text)
    return parent / "shop"
