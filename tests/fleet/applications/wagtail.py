"""Wagtail, from `wagtail start` with its own Dockerfile: a git push, a managed PostgreSQL and a volume for uploads.

Rows are redirects and files are documents, both written through the forms of the admin site.
"""

from __future__ import annotations

import re
import secrets
import shutil
from pathlib import Path

import httpx

from tests.cluster.api import until
from tests.cluster.lab.images import Image
from tests.fleet import images
from tests.fleet.applications.application import PASSWORD, USER, Application, expect
from tests.fleet.markers import marker
from tests.support.git_server import git_server

_VERSIONS = {"7.4.5": "draftjs-exporter==5.2.0", "8.1.1": "draftjs-exporter==7.3.2"}
_LIBRARIES = "Django==6.0.11 psycopg[binary]==3.3.11 dj-database-url==3.2.0"
_PINNED = """
annotated-types==0.9.0 anyascii==0.3.3 asgiref==3.14.0 beautifulsoup4==4.15.0 certifi==2026.10.19.post1
charset-normalizer==3.5.3 defusedxml==0.7.1 django-filter==26.2 django-modelcluster==6.5.1 django-ninja==1.8.0
django-permissionedforms==0.1 django-stubs-ext==6.1.4 django-taggit==6.1.0 django-tasks==0.12.0 django-treebeard==5.3.1
djangorestframework==3.18.3 et-xmlfile==2.0.0 filetype==1.2.0 gunicorn==25.1.0 idna==3.22 laces==0.1.2
modelsearch==1.3.2 openpyxl==3.1.5 packaging==26.4 pillow==13.1.0 pillow-heif==1.9.0 pydantic==2.14.4
pydantic-core==2.50.5 requests==2.34.2 soupsieve==4.1.6 sqlparse==0.6.1 swapper==1.5.0 telepath==0.3.1
typing-extensions==4.16.0 typing-inspection==0.4.5 urllib3==2.8.1 willow==1.12.0
"""
_DOWNLOAD = f"""
debian layers/python passwd,tzdata
rm -r layers/python/usr/local; set -f
$PYTHON -m tests.kubernetes.install python==3.12.15 layers/python/usr/local --dependencies
rm -r layers/python/usr/local/include layers/python/usr/local/share/man
for each in "$@"; do
  $PYTHON -m pip download -q --dest layers/python/wheels --python-version 3.12 --only-binary :all: \
    $each {_LIBRARIES} {" ".join(_PINNED.split())}
done
layers/python/usr/local/bin/python -m venv generator
generator/bin/pip install -q --no-index --find-links layers/python/wheels --no-compile $1
generator/bin/wagtail start bakery
rm -r generator
"""
_SETTINGS = """
import os

import dj_database_url

if "DATABASE_URL" in os.environ:
    DATABASES = {"default": dj_database_url.config()}
    INSTALLED_APPS.append("django.contrib.postgres")
CSRF_TRUSTED_ORIGINS = ["https://bakery.example.test"]
WAGTAIL_ENABLE_UPDATE_CHECK = False
WAGTAIL_GRAVATAR_PROVIDER_URL = None
WAGTAIL_SITE_NAME = os.environ.get("SITE_NAME", "bakery")
"""
_PAGE = "{% load wagtailcore_tags %}Wagtail {% wagtail_version %}, edition EDITION"
BAD_MIGRATION = b"""
from django.db import migrations


class Migration(migrations.Migration):
    dependencies = [("home", "0002_create_homepage"), ("wagtailredirects", "0001_initial")]
    operations = [migrations.RunSQL("delete from wagtailredirects_redirect")]
"""


class Wagtail(Application):
    name = "bakery"
    deployments = ("bakery", "db")
    versions = tuple(_VERSIONS)
    pushed: str  # the newest commit, which is not ``source`` after a rollback

    @classmethod
    def download(cls) -> Path:
        return images.downloaded("wagtail", _DOWNLOAD, *(f"wagtail=={each} {its}" for each, its in _VERSIONS.items()))

    def images(self) -> list[Image]:
        # The Dockerfile installs compilers and libraries, which none of the wheels needs.
        scripts = {"usr/local/bin/apt-get": "#!/bin/sh\n"}
        environment = ["PIP_NO_INDEX=1", "PIP_FIND_LINKS=/wheels", "PYTHONTZPATH=/usr/share/zoneinfo"]
        config = {"Cmd": ["python3"], "Env": environment}
        return [images.assemble("library/python:3.12-slim-bookworm", [self.download() / "python"], scripts, **config)]

    def install(self) -> None:
        self.repository = self.cleanup.enter_context(git_server(self.project, host="10.77.0.1", tls=True))
        self.repository.login = f"git:{marker('git login')}"
        (authority := self.project / "ca.crt").write_bytes(self.repository.authority_pem)
        self.run(f"create secret generic git --from-literal=password={marker('git login')} --from-file={authority}")
        shutil.copytree(self.download() / "bakery", self.repository.directory, dirs_exist_ok=True)
        with (self.repository.directory / "bakery/settings/base.py").open("a") as settings:
            settings.write(_SETTINGS)
        self._commit({})
        self.run("database create postgres db")
        printed = self.run(
            f"deploy {self.repository.url} --name bakery --host {self.host} --database db --volume /app/media "
            f"--secret git -e SECRET_KEY={marker('variable of a git source')} "
            "--release-command 'python manage.py migrate' 2>&1"
        )
        self._webhook = re.search(r"/orchestr8/v1/wake/\S+", printed)[0]
        account = f"python manage.py createsuperuser --noinput --username {USER} --email {USER}@example.test"
        self.run(f"exec app/bakery -- env DJANGO_SUPERUSER_PASSWORD={PASSWORD} {account}")
        self.connect()
        self.get("/admin/login/")
        self._submit("/admin/login/", {"username": USER, "password": PASSWORD})

    def release(self, files: dict[str, bytes | None] | None = None) -> None:
        self._commit(files or {})
        self.shell.cluster.api.request("POST", self._webhook, {})
        ended = until(
            "the release of the push ends",
            lambda: re.findall(rf"{self.source} +(Succeeded|Failed)", self.run("source list bakery", quiet=True)),
            holds=bool,
            seconds=1200,
            step=3,
        )
        assert ended == ["Succeeded"], self.run("rollout follow app/bakery", check=False)

    def change_an_option(self) -> None:
        self.run(f"deploy {self.repository.url} --name bakery -e SITE_NAME={(name := secrets.token_hex(4))}")
        assert name in self.get("/admin/")

    def read_release(self) -> tuple[str, int]:
        version, edition = re.fullmatch(r"Wagtail (\S+), edition (\d+)", self.get("/")).groups()
        return version, int(edition)

    def write_row(self, name: str) -> None:
        self._submit("/admin/redirects/add/", {"old_path": f"/{name}", "redirect_link": "https://example.test/"})

    def write_file(self, name: str, content: bytes) -> str:
        fields = {"csrfmiddlewaretoken": self.http.cookies["csrftoken"], "title": name}
        headers = {"Referer": str(self.http.base_url), "X-Requested-With": "XMLHttpRequest"}
        form = {"data": fields, "files": {"files[]": (name, content)}, "headers": headers}
        answer = expect(200, self.http.post("/admin/documents/multiple/add/", **form)).json()
        return f"/documents/{answer['doc_id']}/{name}"

    def list_rows(self) -> str:
        return self.get("/admin/redirects/?export=csv")

    def _commit(self, files: dict[str, bytes | None]) -> None:
        requirements = "\n".join([f"wagtail=={self.version}", *_LIBRARIES.split()])
        page = _PAGE.replace("EDITION", str(self.edition))
        files = {"requirements.txt": requirements.encode(), "home/templates/home/home_page.html": page.encode()} | files
        self.source = self.pushed = self.repository.commit(files, f"Publish edition {self.edition}")[:7]

    def _submit(self, path: str, fields: dict[str, str]) -> httpx.Response:
        fields |= {"csrfmiddlewaretoken": self.http.cookies["csrftoken"]}
        response = expect(302, self.http.post(path, data=fields, headers={"Referer": str(self.http.base_url)}))
        assert "/login/" not in response.headers["location"], "the session is lost"
        return response
