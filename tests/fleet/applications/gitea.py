"""Gitea, as the usual Compose project: its own PostgreSQL service, bind mounts and /etc/localtime.

Rows are issues and files are attachments, both written through its API. Its installation form sets it up.
"""

from __future__ import annotations

from pathlib import Path

import httpx

from tests.cluster.api import until
from tests.cluster.lab.images import Image
from tests.fleet import images
from tests.fleet.applications.application import PASSWORD, USER, Application, expect
from tests.fleet.markers import marker

_DOWNLOAD = """
debian layers/system passwd,tzdata,git,s6
for each in "$@"; do
  $PYTHON -m tests.kubernetes.install gitea==$each package
  install -D package/bin/gitea layers/$each/usr/local/bin/gitea
  rm -r package
done
"""
# As in the official image, s6 runs as root and supervises Gitea, which runs as the user git.
_ENTRYPOINT = """#!/bin/sh -e
id git >/dev/null 2>&1 || useradd --uid 1000 --home-dir /data/git git
mkdir -p /data/gitea/conf /data/git
settings=/data/gitea/conf/app.ini
[ -f $settings ] || printf '[server]\\nAPP_DATA_PATH = /data/gitea\\n' >$settings
env | sed -n 's/^GITEA__\\([a-z]*\\)__\\([A-Z_]*\\)=/[\\1]\\n\\2 = /p' >>$settings
[ "$(stat -c %U /data/gitea)" = git ] || chown -R git:git /data/gitea /data/git
exec "$@"
"""
_SCRIPTS = {
    "usr/bin/entrypoint": _ENTRYPOINT,
    "etc/s6/gitea/run": "#!/bin/sh\nHOME=/data/git exec setpriv --reuid git --regid git --clear-groups gitea web\n",
    "etc/s6/gitea/finish": "#!/bin/sh\nexec s6-svscanctl -t /etc/s6\n",
}
_COMPOSE = """
services:
  server:
    image: gitea/gitea:{version}
    restart: always
    environment:
      - GITEA__database__DB_TYPE=postgres
      - GITEA__database__HOST=db:5432
      - GITEA__database__NAME=gitea
      - GITEA__database__USER=gitea
      - GITEA__database__PASSWD=${{DB_PASSWORD}}
      - GITEA__api__DEFAULT_PAGING_NUM={edition}
    env_file: mail.env
    configs: [settings]
    volumes:
      - ./gitea:/data
      - /etc/timezone:/etc/timezone:ro
      - /etc/localtime:/etc/localtime:ro
    ports:
      - "3000:3000"
    depends_on:
      db:
        condition: service_healthy
  db:
    image: postgres:18-trixie
    restart: always
    environment:
      - POSTGRES_USER=gitea
      - POSTGRES_PASSWORD=${{DB_PASSWORD}}
      - POSTGRES_DB=gitea
    volumes:
      - ./postgres:/var/lib/postgresql
    healthcheck:
      test: PGPASSWORD=${{DB_PASSWORD}} pg_isready -U gitea
      interval: 5s
      retries: 60
configs:
  settings:
    file: settings.ini
"""
_ISSUES = f"/api/v1/repos/{USER}/notes/issues"


class Gitea(Application):
    name = namespace = "forge"
    deployments = ("server", "db")
    versions = ("1.25.4", "1.25.5")

    @classmethod
    def download(cls) -> Path:
        return images.downloaded("gitea", _DOWNLOAD, *cls.versions)

    def images(self) -> list[Image]:
        config = {
            "Entrypoint": ["/usr/bin/entrypoint"],
            "Cmd": ["s6-svscan", "/etc/s6"],
            "Env": ["USER=git", "GITEA_CUSTOM=/data/gitea", "GITEA_WORK_DIR=/data/gitea"],
            "ExposedPorts": {"22/tcp": {}, "3000/tcp": {}},
            "Volumes": {"/data": {}},
        }
        return [
            images.assemble(
                f"gitea/gitea:{each}", [self.download() / "system", self.download() / each], _SCRIPTS, **config
            )
            for each in self.versions
        ]

    def install(self) -> None:
        # Bind mounts come in two kinds: ./postgres is missing, and ./gitea has a file, so it stays on the node.
        (custom := self.project / "gitea/gitea/public").mkdir(parents=True)
        (custom / "robots.txt").write_text("User-agent: *\nDisallow: /\n")
        (self.project / ".env").write_text(f"DB_PASSWORD={marker('Compose variable')}\n")
        (self.project / "mail.env").write_text(f"SMTP_PASSWORD={marker('Compose env_file')}\n")
        (self.project / "settings.ini").write_text(f"token = {marker('copied file')}\n")
        self.release()
        self.connect()
        form = {
            "db_type": "postgres",
            "db_host": "db:5432",
            "db_name": "gitea",
            "ssl_mode": "disable",
            "db_user": "gitea",
            "db_passwd": marker("Compose variable"),
            "app_name": "Forge",
            "run_user": "git",
            "repo_root_path": "/data/git/repositories",
            "log_root_path": "/data/gitea/log",
            "http_port": "3000",
            "domain": self.host,
            "app_url": f"https://{self.host}/",
            "offline_mode": "on",
            "admin_name": USER,
            "admin_email": f"{USER}@example.test",
            "password_algorithm": "pbkdf2",
            "admin_passwd": PASSWORD,
            "admin_confirm_passwd": PASSWORD,
        }  # without enable_update_checker, Gitea does not look for new versions
        expect(200, self.http.post("/", data=form, timeout=900))  # it creates all tables, beside the builds
        until("Gitea has restarted", lambda: self.http.get("/api/v1/version").is_success, holds=bool, seconds=300)
        self.http.cookies.clear()
        account = {"json": {"name": "client", "scopes": ["all"]}, "auth": (USER, PASSWORD)}
        token = expect(201, self.http.post(f"/api/v1/users/{USER}/tokens", **account)).json()["sha1"]
        self.http.headers["Authorization"] = f"token {token}"
        expect(201, self.http.post("/api/v1/user/repos", json={"name": "notes", "auto_init": True}))
        expect(201, self.http.post(_ISSUES, json={"title": "Attachments"}))

    def release(self) -> None:
        (self.project / "compose.yaml").write_text(_COMPOSE.format(version=self.version, edition=self.edition))
        self.deploy(f". --name forge --host {self.host}")
        self.source = f"gitea:{self.version}"

    def read_release(self) -> tuple[str, int]:
        self.get(f"/{USER}/notes/raw/branch/main/README.md")  # the git repository is whole
        version = expect(200, self.http.get("/api/v1/version")).json()["version"]
        return version, expect(200, self.http.get("/api/v1/settings/api")).json()["default_paging_num"]

    def write_row(self, name: str) -> None:
        expect(201, self.http.post(_ISSUES, json={"title": name}))

    def write_file(self, name: str, content: bytes) -> str:
        answer = expect(201, self.http.post(f"{_ISSUES}/1/assets", files={"attachment": (name, content)})).json()
        return httpx.URL(answer["browser_download_url"]).path

    def list_rows(self) -> str:
        pages = []
        while (page := self.get(f"{_ISSUES}?limit=50&page={len(pages) + 1}")).strip() != "[]":
            pages.append(page)
        return "".join(pages)
