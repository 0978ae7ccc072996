"""Tests of the Dockerfile for a Python project. tests/tools/starter/python_projects.py builds such files."""

from __future__ import annotations

import copy
from pathlib import Path

import pytest

from orchestr8.applications.starter.dockerfile import compose_starter
from orchestr8.applications.starter.project import FilesInMemory, SourceTree
from orchestr8.errors import BadRequest
from tests.support.starter import compose_dockerfile

PIP = {"requirements.txt": "flask"}
FLASK = PIP | {"app.py": "site = Flask(__name__)"}
API = "app = FastAPI()\n"
FACTORY = "def create_app(config=None):\n    app = Flask(__name__)\n\n    return app\n"
PACKAGE = '[project]\nname = "my-shop"\n[build-system]\nrequires = []\n'
SETTINGS = 'INSTALLED_APPS = ["django.contrib.staticfiles"]\nSTATIC_URL = "static/"\n'
SQLITE = 'DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "/app/db.sqlite3"}}\n'
MANAGE = 'import django\nos.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")'
DJANGO = PIP | {
    "manage.py": MANAGE,
    "shop/wsgi.py": "application = get_wsgi_application()",
    "shop/settings.py": SETTINGS + SQLITE,
}
VITE = '{"scripts": {"build": "vite build"}, "devDependencies": {"vite": "*"}}'


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({".python-version": "# pinned\n3.12.4\n"}, "python:3.12.4-slim"),
        ({".python-version": "latest"}, "python:3.13-slim"),
        ({"runtime.txt": "python-3.11.4"}, "python:3.11.4-slim"),
        ({"pyproject.toml": 'requires-python = ">=3.9"'}, "python:3.13-slim"),
        ({"pyproject.toml": 'requires-python = ">=3.14"'}, "python:3.14-slim"),
        ({"pyproject.toml": 'requires-python = "<3.12,>=3.10.2"'}, "python:3.10-slim"),
        ({"pyproject.toml": 'requires-python = ">=3.11"\npython_version = "3.11"'}, "python:3.11-slim"),
        ({"poetry.lock": ""}, "RUN poetry install"),
        ({"pdm.lock": ""}, "pip install 'pdm[locked]'"),
        ({"pylock.toml": 'created-by = "pipenv"'}, "pipenv install --deploy"),
        ({"pylock.toml": ""}, "uv pip install -r pylock.toml"),
        ({"uv.lock": "", "pyproject.toml": "[dependency-groups]\nprod = []"}, "--group prod"),
        ({"uv.lock": "", "pyproject.toml": "[tool.uv.workspace]\nmembers = []"}, "--all-packages"),
        ({"pyproject.toml": PACKAGE, "src/my_shop/__init__.py": ""}, "--editable ."),
        ({"requirements.txt": "-r a/b.txt", "a/b.txt": "-c c.txt", "a/c.txt": ""}, "a/b.txt a/c.txt a/\nRUN pip"),
        ({"requirements.txt": "-e ./library"}, ". .\nRUN pip install -r"),
        ({"requirements.txt": "-r b.txt", "b.txt": "-r b.txt\nPsycopg2==2.9"}, "gcc libc6-dev libpq-dev"),
        ({"requirements.txt": "psycopg[c,pool]"}, "libpq-dev"),
        ({"uv.lock": 'name = "mysqlclient"'}, "libmariadb-dev"),
        ({"requirements.txt": "a @ git+https://example.org/a"}, "recommends git"),
        ({".dockerignore": "*.log"}, "venv /opt/venv"),
        ({"web/package.json": VITE}, "COPY --from=assets"),
        ({"package.json": VITE}, "COPY --from=assets"),
    ],
)
def test_the_installation_follows_the_project(files, expected):
    assert expected in compose_dockerfile(FLASK | files)


@pytest.mark.parametrize(
    ("files", "absent"),
    [
        (FLASK | {"requirements.txt": "psycopg2-binary\n# psycopg2"}, "apt-get"),
        (FLASK | {"pyproject.toml": PACKAGE}, "--editable"),
        (FLASK | {"static/vendor/a/package.json": VITE}, "assets"),
        (PIP | {"package.json": "{}", "server.js": "", "tool.py": ""}, "FROM python"),
        (DJANGO | {"shop/settings.py": SETTINGS}, "migrate"),
        (DJANGO | {"Procfile": "migrate: python manage.py migrate"}, "migrate"),
        (DJANGO | {"shop/settings.py": "DATABASES = {'default': env.db()}\n# sqlite"}, "VOLUME"),
        (DJANGO | {"shop/settings.py": ""}, "collectstatic"),
    ],
)
def test_needless_steps_are_left_out(files, absent):
    assert absent not in compose_dockerfile(files)


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (FLASK, "--threads 4 app:site"),
        ({"shop/__init__.py": FACTORY}, "'shop:create_app()'"),
        ({"shop/__init__.py": FACTORY.replace("\n", "\r\n")}, "'shop:create_app()'"),
        ({"shop/__init__.py": FACTORY, "site.py": "from shop import create_app\napp = create_app(1)"}, " site:app"),
        ({"main.py": FACTORY.replace("Flask", "FastAPI")}, "--factory main:create_app"),
        ({"src/shop/__init__.py": "", "src/shop/web.py": API}, " shop.web:app"),
        ({"app/main.py": f"from .routes import a\n{API}"}, " app.main:app"),
        ({"app/main.py": f"from app.routes import a\n{API}"}, " app.main:app"),
        ({"app/main.py": f"import routes\n{API}", "app/routes.py": "", "app/__init__.py": ""}, " main:app"),
        ({"api/main.py": API, "api/static/a.css": ""}, "cd /app/api && exec uvicorn"),
        ({"site.py": f"import admin\n{API}", "admin.py": API, "tests/a.py": API}, " site:app"),
        ({"main.py": "admin = FastAPI()\napp = FastAPI()"}, " main:app"),
        ({"main.py": "api = FastAPI()\napp = socketio.ASGIApp(sockets, api)"}, " main:app"),
        ({"app.py": "app = Flask(a)", "main.py": "from app import app\nimport views"}, " main:app"),
        ({"app/__init__.py": "app = Flask(a)", "run.py": "from app import app\napp.run()"}, " app:app"),
        ({"a.py": API, "b.py": API, "pyproject.toml": '[tool.fastapi]\nentrypoint = "b:app"'}, " b:app"),
        ({"main.py": "app, rt = fast_app()\nserve()"}, "$PORT main:app"),
        ({"Home.py": "import streamlit", "pages/a.py": "import streamlit"}, "streamlit run Home.py"),
        (FLASK | {"Procfile": 'web: A=1 run "$PORT"'}, r'CMD ["sh", "-c", "A=1 exec run \"$PORT\""]'),
        (FLASK | {"Procfile": "web: gunicorn -b 0.0.0.0:5000 app:site"}, "EXPOSE 5000"),
        (FLASK | {"Procfile": "web: flask --app app run --port 5000"}, "exec gunicorn"),
        ({"app.py": "app = Flask(a)\nif b:\n  app.run()", "Procfile": "web: python app.py"}, "exec gunicorn"),
        ({"shop/__main__.py": API}, " shop.__main__:app"),
        ({"Procfile": "web: flask db upgrade; gunicorn a:b"}, "upgrade; exec gunicorn a:b"),
        ({"Procfile": "web: uvicorn a:b --reload"}, 'uvicorn a:b"]'),
        (DJANGO, "collectstatic --no-input && exec gunicorn --bind :$PORT --threads 4 shop.wsgi:application"),
        (DJANGO | {"Procfile": "web: ./prepare && python manage.py runserver"}, "./prepare && exec gunicorn"),
        (
            DJANGO | {"shop/settings.py": 'ASGI_APPLICATION = "shop.asgi.application"', "shop/asgi.py": ""},
            "$PORT shop.asgi:application",
        ),
    ],
)
def test_the_start_command_follows_the_source(files, expected):
    assert expected in compose_dockerfile(PIP | files)


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ({"main.py": "print()"}, "add a Procfile"),
        ({"main.py": API, "app.py": API}, "may be app in app.py or app in main.py"),
        (DJANGO | {"api.py": API}, "may be"),
        ({"app.py": FACTORY.replace("=None", "")}, "add a Procfile"),
        ({"app.py": "app = Flask(a)\napp.run()"}, "starts its own server"),
        ({"Procfile": "web: flask run"}, "development server"),
        (FLASK | {"Procfile": "web: flask run & celery worker"}, "development server"),
        (FLASK | {"Procfile": "web: sh -c 'a && flask run'"}, "development server"),
        (FLASK | {"uv.lock": "", "poetry.lock": ""}, "both uv.lock and poetry.lock"),
        (FLASK | {"requirements.txt": "-r ../base.txt"}, "not in the directory"),
        (FLASK | {"pyproject.toml": "a = " + "[" * 10_000}, "not valid TOML"),
        (FLASK | {".python-version": "venv311"}, "'venv311' is unclear"),
        (FLASK | {"package.json": '{"dependencies": {"express": "5"}}'}, "has express"),
        (FLASK | {"a/package.json": VITE, "b/package.json": VITE}, "both a and b"),
        (DJANGO | {"manage.py": "import django"}, "settings were not found"),
        (DJANGO | {"shop/settings.py": 'STATICFILES_DIRS = ["node_modules"]'}, "node_modules"),
    ],
)
def test_unclear_projects_are_refused(files, reason):
    with pytest.raises(BadRequest, match=reason):
        compose_dockerfile(PIP | files)


def test_django_gets_its_production_settings_in_a_subdirectory():
    files = {
        "site/manage.py": MANAGE.replace("shop.settings", "shop.settings.dev"),
        "site/shop/wsgi.py": DJANGO["shop/wsgi.py"],
        "site/shop/settings/base.py": f"{SETTINGS}{SQLITE}DEBUG = True\nA = 'Manifest', os.environ['KEY']",
        "site/shop/settings/dev.py": "",
        "site/shop/settings/production.py": "from .base import *\nDEBUG = False",
    }
    starter = compose_starter(SourceTree(FilesInMemory(PIP | files)))
    for each in (
        "DJANGO_SETTINGS_MODULE=shop.settings.production",
        "PYTHONPATH=/app/site:/app ",
        "RUN KEY=0 python site/manage.py collectstatic",
        'release-command="python site/manage.py migrate',
        " shop.wsgi:application",
    ):
        assert each in starter.dockerfile
    assert not starter.warnings


@pytest.mark.parametrize(
    ("file", "middleware", "expected"),
    [("/app/db.sqlite3", [], "/data/db.sqlite3"), ("/app/mine/db", ["whitenoise.Own"], "/app/mine/db")],
)
def test_the_added_settings_keep_the_choices_of_the_project(file, middleware, expected):
    added = compose_dockerfile(DJANGO).partition("/opt/settings.py\n")[2].partition("\nEOF")[0]
    settings = {"DATABASES": {"default": {"ENGINE": "sqlite3", "NAME": file}}, "MIDDLEWARE": copy.copy(middleware)}
    exec(added, settings)
    assert settings["DATABASES"]["default"]["NAME"] == expected
    assert len(settings["MIDDLEWARE"]) == 1 and settings["STATIC_ROOT"] and settings["ALLOWED_HOSTS"] == ["*"]


@pytest.mark.parametrize(
    ("root", "mounts", "expected"),
    [
        ("/app/media", ["/"], "/data/media"),
        (Path("/app/media"), ["/"], Path("/data/media")),
        ("/app/var/media", ["/", "/app/var"], "/app/var/media"),
        ("/srv/media", ["/"], "/srv/media"),
    ],
)
def test_uploads_move_to_a_volume_unless_they_have_one(root, mounts, expected, monkeypatch):
    dockerfile = compose_dockerfile(DJANGO | {"shop/settings.py": "MEDIA_ROOT = BASE_DIR / 'media'"})
    monkeypatch.setattr("os.path.ismount", lambda path: str(path) in mounts)
    exec(dockerfile.partition("/opt/settings.py\n")[2].partition("\nEOF")[0], settings := {"MEDIA_ROOT": root})
    assert settings["MEDIA_ROOT"] == expected and "\nVOLUME /data\n" in dockerfile


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (DJANGO | {"shop/settings.py": "DEBUG = True\nA = env.db()"}, "DEBUG"),
        (DJANGO, "does not read DATABASE_URL"),
        (FLASK | {"config.py": "URL = 'sqlite:///a.db'"}, "lost with each pod"),
        (FLASK | {"migrations/alembic.ini": ""}, "release: flask db upgrade"),
    ],
)
def test_risky_settings_get_a_warning(files, expected):
    (warning,) = compose_starter(SourceTree(FilesInMemory(files), variables=["DATABASE_URL"])).warnings
    assert expected in warning


def test_python_source_is_not_published_as_a_static_site():
    with pytest.raises(BadRequest):
        compose_dockerfile(PIP | {"index.html": "", "server.py": "import http.server"})
