"""MediaWiki, as a template: SQLite and uploads in volumes, a managed Valkey, and a release command that migrates.

Rows are pages and files are uploads, both written through its API.
"""

from __future__ import annotations

import re
from pathlib import Path

import httpx

from tests.cluster.lab.images import Image
from tests.fleet import images
from tests.fleet.applications.application import PASSWORD, USER, expect
from tests.fleet.applications.template import Template
from tests.fleet.applications.wordpress import APACHE_FOREGROUND

_RELEASES = {"1.39": "bookworm", "1.43": "trixie"}
# This restores the layout of a MediaWiki release. Unlike the official image, it has PHP's client for Valkey.
_DOWNLOAD = """
debian layers/system mediawiki,apache2,libapache2-mod-php,php-sqlite3,php-redis,curl
chroot layers/system sh -ec '
  rm -r /var/www/html /etc/apache2/conf-*/mediawiki.conf
  mv /usr/share/mediawiki /var/www/html; cd /var/www/html
  rm LocalSettings.php config extensions images mw-config/overrides/Debian*; mv extensions-core extensions
  install -d -o www-data -g www-data cache images /var/www/data
  ln -sf /dev/stderr /var/log/apache2/error.log'
"""
_SCRIPTS = {"usr/local/bin/docker-php-entrypoint": '#!/bin/sh\nexec "$@"\n'} | APACHE_FOREGROUND
_COMPOSE = """
# slogan: A wiki.
services:
  wiki:
    image: mediawiki:${VERSION}
    environment: [SERVICE_URL_WIKI_80, SERVER=$SERVICE_URL_WIKI, SECRET_KEY=$SERVICE_PASSWORD_64_WIKI]
    healthcheck: {test: [CMD, curl, -sf, "http://localhost/"], interval: 15s, timeout: 20s, start_period: 20m}
    volumes:
      - images:/var/www/html/images
      - sqlite:/var/www/data
      - type: bind
        source: ./LocalSettings.php
        target: /var/www/html/LocalSettings.php
        content: |
          <?php
          $wgSitename = 'Edition ${EDITION}'; $wgMetaNamespace = 'Project';
          $wgServer = getenv('SERVER'); $wgScriptPath = ''; $wgSecretKey = getenv('SECRET_KEY');
          $wgDBtype = 'sqlite'; $wgDBname = 'wiki'; $wgSQLiteDataDir = '/var/www/data';
          ['host' => $host, 'pass' => $password] = parse_url(getenv('REDIS_URL'));
          $wgObjectCaches['valkey'] = ['class' => 'RedisBagOStuff', 'servers' => [$host], 'password' => $password];
          $wgMainCacheType = $wgSessionCacheType = $wgParserCacheType = 'valkey'; $wgCacheDirectory = '/tmp/cache';
          $wgEnableUploads = true; $wgFileExtensions[] = 'txt'; $wgRateLimits = []; $wgPingback = false;
          wfLoadSkin('Vector');
      - type: bind
        source: ./migrate
        target: /usr/local/bin/migrate
        content: |
          #!/bin/sh -e
          [ -e /var/www/data/wiki.sqlite ] || MW_CONFIG_FILE=/tmp/none php maintenance/install.php --confpath /tmp \\
            --dbtype sqlite --dbpath /var/www/data --dbname wiki --skins Vector --pass ADMIN_PASSWORD Wiki ADMIN_USER
          php maintenance/update.php --quick
x-orchestr8:
  release_command: setpriv --reuid www-data --regid www-data --clear-groups migrate
  databases: {cache: valkey}
"""


class MediaWiki(Template):
    name = namespace = "wiki"
    deployments = ("wiki", "cache")
    versions = tuple(_RELEASES)
    compose, image = _COMPOSE.replace("ADMIN_PASSWORD", PASSWORD).replace("ADMIN_USER", USER), "mediawiki"
    pages = ("/index.php/Main_Page", "/index.php/Special:RecentChanges", "/index.php?search=row")

    @classmethod
    def download(cls) -> list[Path]:
        return [images.downloaded(f"mediawiki-{each}", _DOWNLOAD, release=each) for each in _RELEASES.values()]

    def images(self) -> list[Image]:
        config = {
            "Entrypoint": ["docker-php-entrypoint"],
            "Cmd": ["apache2-foreground"],
            "WorkingDir": "/var/www/html",
            "ExposedPorts": {"80/tcp": {}},
            "StopSignal": "SIGWINCH",
        }
        return [images.valkey()] + [
            images.assemble(f"library/{self.image}:{version}", [directory / "system"], _SCRIPTS, **config)
            for version, directory in zip(self.versions, self.download(), strict=True)
        ]

    def install(self) -> None:
        self.release()
        self.connect()

    def read_release(self) -> tuple[str, int]:
        site = self._call("query", meta="siteinfo")["general"]
        return re.search(r"\d+\.\d+", site["generator"])[0], int(site["sitename"].removeprefix("Edition "))

    def write_row(self, name: str) -> None:
        self._call("edit", "Success", title=f"Notes/{name}", text="A note.", token=self._get_token())

    def write_file(self, name: str, content: bytes) -> str:
        answer = self._call("upload", "Success", {"file": (name, content)}, filename=name, token=self._get_token())
        return httpx.URL(answer["imageinfo"]["url"]).path

    def list_rows(self) -> str:
        return str(self._call("query", list="allpages", aplimit="max", token=self._get_token())["allpages"])

    def _get_token(self) -> str:
        """A rewind or a restore may have ended the session."""
        tokens = self._call("query", meta="tokens", type="csrf|login")["tokens"]
        if tokens["csrftoken"] != "+\\":
            return tokens["csrftoken"]
        self._call("login", "Success", lgname=USER, lgpassword=PASSWORD, lgtoken=tokens["logintoken"])
        return self._call("query", meta="tokens")["tokens"]["csrftoken"]

    def _call(self, action: str, result: str | None = None, files: dict | None = None, **fields: str) -> dict:
        """The API reports its errors with the status 200."""
        response = expect(200, self.http.post("/api.php?format=json", data={"action": action} | fields, files=files))
        answer = response.json().get(action) if response.text.startswith("{") else None
        if answer is None or answer.get("result") != result:
            raise httpx.HTTPError(f"{action} failed: {response.text[:2000]}")
        return answer
