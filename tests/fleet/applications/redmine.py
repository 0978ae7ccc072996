"""Redmine, as a template: it migrates its own PostgreSQL service when it starts, and has a volume for attachments.

Rows are issues and files are attachments, both written through its API.
"""

from __future__ import annotations

from pathlib import Path

from tests.cluster.lab.images import Image
from tests.fleet import images
from tests.fleet.applications.application import expect
from tests.fleet.applications.template import POSTGRES_SERVICE, Template

_RELEASES = {"5.0": "bookworm", "6.0": "trixie"}
# Debian's package keeps its files in a directory for each instance. This restores the layout of a Redmine release.
_DOWNLOAD = """
debian layers/system redmine,redmine-sqlite,ruby-pg,puma,passwd,tzdata,wget
chroot layers/system sh -ec '
  mv /usr/share/redmine /usr/src; ln -s /usr/src/redmine /usr/share; cd /usr/src/redmine
  rm -r instances Gemfile.lock config/database.yml /etc/redmine /var/lib/redmine
  sed -i "s/ || .default.$//" lib/redmine/multi_tenancy.rb
  echo "gem %q(puma)" >Gemfile.local
  mkdir -p files log plugins themes tmp/pdf tmp/pids public/assets public/plugin_assets
  groupadd --non-unique --gid 999 redmine; useradd --non-unique --uid 999 --gid 999 --create-home redmine
  chown -R redmine: .'
"""
# The package's scripts are relative links to its former neighbours.
_LINKS = {f"usr/src/{each}": f"/usr/share/{each}" for each in ("javascript", "ruby-jquery-rails")}
# As root, it takes over the directories. It then writes the database's settings and migrates, as the user redmine.
_ENTRYPOINT = """#!/bin/sh -e
case "$1" in rails | rake) ;; *) exec "$@" ;; esac
if [ "$(id -u)" = 0 ]; then
  find config files log tmp ! -user redmine -exec chown redmine: {} + 2>/dev/null || true
  exec setpriv --reuid redmine --regid redmine --clear-groups "$0" "$@"
fi
[ -f config/database.yml ] || cat >config/database.yml <<END
production:
  adapter: postgresql
  host: "$REDMINE_DB_POSTGRES"
  port: "${REDMINE_DB_PORT:-5432}"
  username: "$REDMINE_DB_USERNAME"
  password: "$REDMINE_DB_PASSWORD"
  database: "$REDMINE_DB_DATABASE"
  encoding: utf8
END
bundle install --local --quiet
[ "$1" = rake ] || [ -n "$REDMINE_NO_DB_MIGRATE" ] || SCHEMA=/dev/null bundle exec rake db:migrate
rm -f tmp/pids/server.pid
exec "$@"
"""
_COMPOSE = """
# slogan: An issue tracker.
# port: 3000
services:
  tracker:
    image: redmine:${VERSION}
    environment:
      - SERVICE_FQDN_TRACKER
      - SECRET_KEY_BASE=$SERVICE_PASSWORD_64_TRACKER
      - REDMINE_DB_POSTGRES=postgres
      - REDMINE_DB_USERNAME=$SERVICE_USER_DB
      - REDMINE_DB_PASSWORD=$SERVICE_PASSWORD_DB
      - REDMINE_DB_DATABASE=$DB_NAME
    depends_on: {postgres: {condition: service_healthy}}
    healthcheck: {test: "wget -qO /dev/null http://127.0.0.1:3000/", interval: 15s, timeout: 20s, start_period: 20m}
    volumes:
      - type: bind
        source: ./release.rb
        target: /usr/src/redmine/config/initializers/release.rb
        content: |
          Rails.application.config.after_initialize do
            ActionDispatch::Response.default_headers["release"] = "#{Redmine::VERSION.to_a[..1].join('.')} ${EDITION}"
          end
"""
_SET_UP = """
Redmine::DefaultData::Loader.load("en"); Setting.rest_api_enabled = "1"; Setting.notified_events = []
(admin = User.find_by_login("admin")).update!(must_change_passwd: false); puts admin.api_key
"""


class Redmine(Template):
    name = namespace = "tracker"
    deployments = ("tracker", "postgres")
    versions = tuple(_RELEASES)
    compose, image = _COMPOSE + POSTGRES_SERVICE, "redmine"
    pages = ("/login", "/projects/notes/issues", "/issues/1")

    @classmethod
    def download(cls) -> list[Path]:
        return [images.downloaded(f"redmine-{each}", _DOWNLOAD, release=each) for each in _RELEASES.values()]

    def images(self) -> list[Image]:
        config = {
            "Entrypoint": ["/docker-entrypoint.sh"],
            "Cmd": ["rails", "server", "-b", "0.0.0.0"],
            "Env": ["RAILS_ENV=production", "RAILS_LOG_TO_STDOUT=true", "HOME=/home/redmine", "LANG=C.UTF-8"],
            "WorkingDir": "/usr/src/redmine",
            "ExposedPorts": {"3000/tcp": {}},
            "Volumes": {"/usr/src/redmine/files": {}},
        }
        scripts = {"docker-entrypoint.sh": _ENTRYPOINT}
        return [
            images.assemble(f"library/{self.image}:{version}", [directory / "system"], scripts, _LINKS, **config)
            for version, directory in zip(self.versions, self.download(), strict=True)
        ]

    def install(self) -> None:
        self.release()
        self.connect()
        as_redmine = "setpriv --reuid redmine --regid redmine --clear-groups"
        printed = self.run(f"exec app/tracker -- {as_redmine} rails runner '{_SET_UP}'")
        self.http.headers["X-Redmine-API-Key"] = printed.split()[-1]
        expect(201, self.http.post("/projects.json", json={"project": {"name": "Notes", "identifier": "notes"}}))
        self._create_issue("Welcome")

    def read_release(self) -> tuple[str, int]:
        version, edition = expect(200, self.http.get("/")).headers["release"].split()
        return version, int(edition)

    def write_row(self, name: str) -> None:
        self._create_issue(name)

    def write_file(self, name: str, content: bytes) -> str:
        options = {"content": content, "headers": {"Content-Type": "application/octet-stream"}}
        upload = expect(201, self.http.post(f"/uploads.json?filename={name}", **options)).json()["upload"]
        self._create_issue("An attachment", uploads=[{"token": upload["token"]}])
        return f"/attachments/download/{upload['id']}/{name}"

    def list_rows(self) -> str:
        subjects = []
        while page := expect(200, self.http.get(f"/issues.json?limit=100&offset={len(subjects)}")).json()["issues"]:
            subjects += [each["subject"] for each in page]
        return str(subjects)

    def _create_issue(self, subject: str, **fields: object) -> None:
        expect(201, self.http.post("/projects/notes/issues.json", json={"issue": {"subject": subject} | fields}))
