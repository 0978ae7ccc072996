"""DokuWiki, as a template with linuxserver.io's image: no database, and one volume that belongs to PUID.

Rows are pages and files are media, both written through XML-RPC.
"""

from __future__ import annotations

import re
import xmlrpc.client
from pathlib import Path
from typing import Any
from xml.parsers.expat import ExpatError

import httpx

from tests.cluster.lab.images import Image
from tests.fleet import images
from tests.fleet.applications.application import expect
from tests.fleet.applications.template import Template

_RELEASES = {"2022-07-31": "bookworm", "2024-02-06": "trixie"}
_DOWNLOAD = """
debian layers/system php-fpm,php-xml,dokuwiki,nginx,s6,passwd,tzdata,curl
chroot layers/system sh -ec '
  rm -f /etc/dokuwiki/local.php /etc/dokuwiki/*.auth.php
  useradd --uid 911 --user-group --home-dir /config abc'
"""
# As in the original, s6 runs as root, and the servers as the user abc. The settings and data move to /config once.
_INIT = """#!/bin/sh -e
groupmod --non-unique --gid "${PGID:-911}" abc; usermod --non-unique --uid "${PUID:-911}" abc
keep() { [ -d $2 ] || cp -rL $1 $2; rm -r $1; ln -s $2 $1; }
mkdir -p /config/dokuwiki/data
keep /etc/dokuwiki /config/dokuwiki/conf
for each in attic index media media_attic media_meta meta pages; do
  keep /var/lib/dokuwiki/data/$each /config/dokuwiki/data/$each
done
chown -R abc: /config /var/lib/dokuwiki/data
exec s6-svscan /etc/services.d
"""
_NGINX = """user abc; daemon off; error_log stderr; events {}
http {
  include /etc/nginx/mime.types; access_log off;
  server {
    listen 80; root /usr/share/dokuwiki; index doku.php;
    location ~ \\.php$ { include /etc/nginx/fastcgi.conf; fastcgi_pass 127.0.0.1:9000; }
  }
}
"""
_SCRIPTS = {
    "init": _INIT,
    "etc/nginx/nginx.conf": _NGINX,
    "etc/fpm.conf": "[www]\nuser = abc\nlisten = 127.0.0.1:9000\nclear_env = no\npm = ondemand\npm.max_children = 5\n",
    "etc/services.d/nginx/run": "#!/bin/sh\nexec nginx\n",
    "etc/services.d/php/run": "#!/bin/sh\nexec /usr/sbin/php-fpm?.* --nodaemonize --fpm-config /etc/fpm.conf\n",
}
_COMPOSE = """
# slogan: A wiki without a database.
services:
  handbook:
    image: linuxserver/dokuwiki:${VERSION}
    environment: [SERVICE_URL_HANDBOOK, PUID=1000, PGID=1000, "TITLE=Edition ${EDITION}"]
    volumes: [./config:/config]
    healthcheck: {test: [CMD, curl, -sf, "http://127.0.0.1:80/"], interval: 15s, timeout: 20s, start_period: 20m}
"""
_SETTINGS = """<?php
$conf["title"] = getenv("TITLE"); $conf["remote"] = 1; $conf["remoteuser"] = ""; $conf["updatecheck"] = 0;
"""


class DokuWiki(Template):
    name = namespace = "handbook"
    deployments = ("handbook",)
    versions = tuple(_RELEASES)
    compose, image = _COMPOSE, "linuxserver/dokuwiki"
    pages = ("/doku.php?do=index", "/doku.php?id=wiki:syntax", "/feed.php")

    @classmethod
    def download(cls) -> list[Path]:
        return [images.downloaded(f"dokuwiki-{each}", _DOWNLOAD, release=each) for each in _RELEASES.values()]

    def images(self) -> list[Image]:
        config = {"Entrypoint": ["/init"], "ExposedPorts": {"80/tcp": {}, "443/tcp": {}}, "Volumes": {"/config": {}}}
        return [
            images.assemble(f"{self.image}:{version}", [directory / "system"], _SCRIPTS, **config)
            for version, directory in zip(self.versions, self.download(), strict=True)
        ]

    def install(self) -> None:
        self.release()
        self.connect()
        for name, text in (("local.php", _SETTINGS), ("mime.local.conf", "txt text/plain")):
            self.shell(
                f"echo '{text}' | orchestr8 exec -i app/handbook -n handbook -- tee /config/dokuwiki/conf/{name}"
            )

    def read_release(self) -> tuple[str, int]:
        version = re.search(r"\d{4}-\d\d-\d\d", self._call("dokuwiki.getVersion"))[0]
        return version, int(self._call("dokuwiki.getTitle").removeprefix("Edition "))

    def write_row(self, name: str) -> None:
        self._call("wiki.putPage", name, "A note.", {"sum": "New"})

    def write_file(self, name: str, content: bytes) -> str:
        self._call("wiki.putAttachment", name, content, {"ow": False})
        return f"/lib/exe/fetch.php?media={name}"

    def list_rows(self) -> str:
        return str(re.findall(r'data-wiki-id="(.*?)"', self.get("/doku.php?do=index")))

    def _call(self, method: str, *arguments: object) -> Any:
        options = {"content": xmlrpc.client.dumps(arguments, method), "headers": {"Content-Type": "text/xml"}}
        try:
            return xmlrpc.client.loads(expect(200, self.http.post("/lib/exe/xmlrpc.php", **options)).text)[0][0]
        except (xmlrpc.client.Fault, ExpatError) as error:
            raise httpx.HTTPError(str(error)) from error
