"""Prefect, as a template: a server that migrates its PostgreSQL when it starts, and a worker.

Rows are variables, written through its API. It has no files. The worker must take a run after each release.
"""

from __future__ import annotations

import re
from pathlib import Path

from tests.cluster.api import until
from tests.cluster.lab.images import Image
from tests.fleet import images
from tests.fleet.applications.application import expect
from tests.fleet.applications.template import POSTGRES_SERVICE, Template
from tests.fleet.record import Kind

_VERSIONS = {"3.9.4": "fastapi==0.150.0", "3.10.0": "fastapi==0.165.2"}
_PINNED = """
aiosqlite==0.22.1 alembic==1.21.0 amplitude-analytics==1.3.0 annotated-doc==0.0.7 annotated-types==0.9.0 anyio==4.17.0
apprise==2.5.1 asgi-lifespan==2.1.0 async-timeout==5.0.1 asyncpg==0.32.0 attrs==26.2.0 beartype==0.23.1
burner-redis==0.1.7 cachetools==7.3.6 certifi==2026.10.19.post1 cffi==2.1.1 charset-normalizer==3.5.3 click==8.5.1
cloudpickle==3.1.3 colorama==0.4.6 coolname==5.0.0 cronsim==2.9 cryptography==51.0.1 cyclopts==5.12.0 dateparser==1.5.1
docker==7.2.0 docstring-parser==0.18.0 exceptiongroup==1.3.2 fsspec==2027.1.0 graphviz==0.21 greenlet==3.5.6
griffe==2.5.0 griffecli==2.5.0 griffelib==2.5.0 h11==0.16.0 h2==4.4.1 hpack==4.2.0 httpcore==1.0.9 httpx==0.29.0
humanize==4.17.0 hyperframe==6.2.1 idna==3.22 jinja2-humanize-extension==0.4.1 jinja2==3.1.6 jsonpatch==1.49
jsonpointer==3.15 jsonschema-specifications==2025.9.1 jsonschema==4.26.0 mako==1.4.5 markdown-it-py==4.4.0
markdown==3.11.5 markupsafe==3.0.4 mdurl==0.1.2 oauthlib==5.0.0 opentelemetry-api==1.46.2 orjson==3.13.0 packaging==26.4
pathspec==1.1.1 pendulum==3.3.0 pluggy==1.7.0 prometheus-client==0.27.0 py-key-value-aio==0.5.0 pycparser==3.13
pydantic-core==2.50.5 pydantic-extra-types==2.11.1 pydantic-settings==2.17.1 pydantic==2.14.4 pydocket==0.36.5
pygments==2.21.1 python-dateutil==2.9.0.post0 python-dotenv==1.2.5 python-json-logger==4.2.0 python-slugify==9.1.3
pytz==2026.6 pyyaml==6.0.5 readchar==4.2.2 redis==8.2.1 referencing==0.37.0 regex==2027.1.8 requests-oauthlib==2.0.0
requests==2.34.2 rfc3339-validator==0.1.4 rich-rst==2.2.0 rich==15.0.0 rpds-py==2026.9.1 ruamel.yaml==0.19.1
semver==3.2.2 shellingham==1.5.4 six==1.17.0 sniffio==1.3.1 sqlalchemy==2.1.11 starlette==1.11.2 text-unidecode==1.3
toml==0.10.2 typer==0.37.1 typing-extensions==4.16.0 typing-inspection==0.4.5 tzdata==2026.6 tzlocal==5.4.5
uncalled-for==0.8.0 urllib3==2.8.1 uvicorn==0.59.1 watchfiles==1.3.0 websockets==16.1.1 whenever==0.11.1
"""
# Both versions share the pinned libraries. Without bytecode, each start would take several times as long.
_DOWNLOAD = f"""
debian layers/system python3,libstdc++6,tini,tzdata,ca-certificates
ln -s python3 layers/system/usr/bin/python
add() {{
  layer=layers/$1; site=$layer/usr/local/lib/python3.11/dist-packages; shift
  $PYTHON -m pip install -q --target $site --python-version 3.11 --only-binary :all: --no-deps --no-compile "$@"
  mv $site layers/system/new
  chroot layers/system python3 -m compileall -qq --invalidation-mode unchecked-hash /new || true
  mv layers/system/new $site
}}
for each in "$@"; do add ${{each%% *}} prefect==$each; done
add libraries {" ".join(_PINNED.split())}
"""
_SCRIPTS = {
    "opt/prefect/entrypoint.sh": '#!/bin/sh\nexec "$@"\n',
    "usr/local/bin/prefect": "#!/usr/bin/python3\nimport sys\nfrom prefect.cli import app\nsys.exit(app())\n",
}
_COMPOSE = """
# slogan: Runs workflows.
# port: 4200
services:
  server:
    image: prefecthq/prefect:${VERSION}
    command: prefect server start --host 0.0.0.0
    environment:
      - SERVICE_URL_FLOWS_4200
      - PREFECT_UI_API_URL=${SERVICE_URL_FLOWS}/api
      - PREFECT_API_DATABASE_CONNECTION_URL=postgresql+asyncpg://$SERVICE_USER_DB:$SERVICE_PASSWORD_DB@postgres/app
      - PREFECT_SERVER_ANALYTICS_ENABLED=false
      - PREFECT_DEFAULT_WORK_POOL_NAME=edition-${EDITION}
    depends_on: {postgres: {condition: service_healthy}}
    healthcheck:
      test: [CMD, python, -c, "import urllib.request as r; r.urlopen('http://127.0.0.1:4200/api/health')"]
      interval: 15s
      start_period: 20m
  worker:
    image: prefecthq/prefect:${VERSION}
    command: prefect worker start --pool default --type process
    environment: [PREFECT_API_URL=http://server:4200/api]
    depends_on: {server: {condition: service_healthy}}
"""


class Prefect(Template):
    name = namespace = "flows"
    deployments = ("server", "worker", "postgres")
    versions = tuple(_VERSIONS)
    kinds = (Kind.ROW,)
    compose, image = _COMPOSE + POSTGRES_SERVICE, "prefecthq/prefect"
    pages = ("/api/ready", "/api/work_pools/default")

    @classmethod
    def download(cls) -> Path:
        return images.downloaded("prefect", _DOWNLOAD, *(f"{each} {its}" for each, its in _VERSIONS.items()))

    def images(self) -> list[Image]:
        config = {
            "Entrypoint": ["/usr/bin/tini", "-g", "--", "/opt/prefect/entrypoint.sh"],
            "WorkingDir": "/opt/prefect",
        }
        shared = [self.download() / "system", self.download() / "libraries"]
        return [
            images.assemble(f"{self.image}:{each}", [*shared, self.download() / each], _SCRIPTS, **config)
            for each in self.versions
        ]

    def install(self) -> None:
        self.release()
        self.connect()
        pool = "/api/work_pools/default"
        until(
            "the worker has created its pool", lambda: self.http.get(pool).is_success, holds=bool, seconds=600, step=3
        )
        flow = self.http.post("/api/flows/", json={"name": "chore"}).raise_for_status().json()["id"]
        chore = {"name": "chore", "flow_id": flow, "work_pool_name": "default", "job_variables": {"command": "false"}}
        self._chore = self.http.post("/api/deployments/", json=chore).raise_for_status().json()["id"]
        self._run_the_chore()

    def upgrade(self) -> None:
        super().upgrade()
        self._run_the_chore()

    def read_release(self) -> tuple[str, int]:
        settings = expect(200, self.http.get("/api/admin/settings")).json()
        edition = settings["deployments"]["default_work_pool_name"].removeprefix("edition-")
        return expect(200, self.http.get("/api/admin/version")).json(), int(edition)

    def write_row(self, name: str) -> None:
        expect(201, self.http.post("/api/variables/", json={"name": name.replace("-", "_"), "value": name}))

    def list_rows(self) -> str:
        pages = []
        while page := expect(200, self.http.post("/api/variables/filter", json={"offset": 200 * len(pages)})).json():
            pages.append(page)
        return str(pages)

    def _run_the_chore(self) -> None:
        """Only a worker can report the command's exit code. A real flow would load all of Prefect once more."""
        run = expect(201, self.http.post(f"/api/deployments/{self._chore}/create_flow_run", json={})).json()["id"]
        until(
            "the worker has run the command",
            lambda: self.get(f"/api/flow_runs/{run}"),
            holds=lambda state: re.search("status code:? 1", state),
            seconds=600,
            step=3,
        )
