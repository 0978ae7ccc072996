"""WordPress, as an image with a VOLUME, and a managed MariaDB.

Rows are posts and files are media, both written through XML-RPC. Debian offers one version, so it has no upgrade.
"""

from __future__ import annotations

import base64
import xmlrpc.client
from pathlib import Path
from typing import Any
from xml.parsers.expat import ExpatError

import httpx

from tests.cluster.lab.images import Image
from tests.fleet import images
from tests.fleet.applications.application import PASSWORD, USER, Application, expect
from tests.fleet.markers import marker

# Debian's package links to other packages and has its own settings. This restores the layout of a WordPress release.
_DOWNLOAD = """
debian layers/wordpress wordpress,wordpress-theme-twentytwentythree,php-xml
chroot layers/wordpress sh -ec '
  rm /usr/share/wordpress/.htaccess /usr/share/wordpress/wp-config.php /var/www/html/* /usr/bin/maria*
  cp -rL /usr/share/wordpress /usr/src
  rm -r /usr/share/wordpress
  chown -R www-data: /usr/src/wordpress /var/www/html'
"""
_ENTRYPOINT = """#!/bin/sh -e
[ -e index.php ] || { tar -C /usr/src/wordpress -c . | tar -x; install -o www-data /usr/src/wp-config.php .; }
exec "$@"
"""
_SETTINGS = """<?php
foreach (['HOST', 'NAME', 'USER', 'PASSWORD'] as $key) define("DB_$key", getenv("WORDPRESS_DB_$key"));
if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') === 'https') $_SERVER['HTTPS'] = 'on';
$table_prefix = 'wp_';
eval(getenv('WORDPRESS_CONFIG_EXTRA'));
defined('ABSPATH') || define('ABSPATH', __DIR__ . '/');
require_once ABSPATH . 'wp-settings.php';
"""
APACHE_FOREGROUND = {
    "usr/local/bin/apache2-foreground": "#!/bin/sh\n. /etc/apache2/envvars\nmkdir -p $APACHE_RUN_DIR\n"
    "exec apache2 -DFOREGROUND\n"
}
_SCRIPTS = {"usr/local/bin/docker-entrypoint.sh": _ENTRYPOINT, "usr/src/wp-config.php": _SETTINGS} | APACHE_FOREGROUND
_OFFLINE = "define('WP_HTTP_BLOCK_EXTERNAL', true); define('DISABLE_WP_CRON', true);"


class WordPress(Application):
    name = "blog"
    deployments = ("blog", "blog-db")
    source = "wordpress:6"

    @classmethod
    def download(cls) -> Path:
        return images.downloaded("wordpress", _DOWNLOAD)

    def images(self) -> list[Image]:
        config = {
            "Entrypoint": ["docker-entrypoint.sh"],
            "Cmd": ["apache2-foreground"],
            "WorkingDir": "/var/www/html",
            "ExposedPorts": {"80/tcp": {}},
            "Volumes": {"/var/www/html": {}},
            "StopSignal": "SIGWINCH",
        }
        return [images.assemble("library/wordpress:6", [self.download() / "wordpress"], _SCRIPTS, **config)]

    def install(self) -> None:
        self.run("database create mariadb blog-db")
        password = base64.b64decode(self.run("get secret blog-db -o jsonpath={.data.DATABASE_PASSWORD}")).decode()
        settings = {"HOST": "blog-db", "NAME": "app", "USER": "app", "PASSWORD": password}
        (self.project / ".env").write_text("".join(f"WORDPRESS_DB_{key}={each}\n" for key, each in settings.items()))
        self.release()
        self.connect()
        form = {"weblog_title": "Blog", "user_name": USER, "admin_email": f"{USER}@example.test", "blog_public": "0"}
        form |= {"admin_password": PASSWORD, "admin_password2": PASSWORD}
        assert "Success!" in expect(200, self.http.post("/wp-admin/install.php?step=2", data=form)).text

    def release(self) -> None:
        extra = f"{_OFFLINE} define('AUTH_KEY', '{marker('variable of an image')}'); header('Edition: {self.edition}');"
        self.deploy(
            f"--image wordpress:6 --name blog --port 80 --host {self.host} --database blog-db --env-file .env "
            f'-e "WORDPRESS_CONFIG_EXTRA={extra}"'
        )

    def read_release(self) -> tuple[str, int]:
        return "", int(expect(200, self.http.get("/")).headers["edition"])

    def write_row(self, name: str) -> None:
        self._call("wp.newPost", {"post_title": name, "post_status": "publish"})

    def write_file(self, name: str, content: bytes) -> str:
        return httpx.URL(self._call("wp.uploadFile", {"name": name, "type": "text/plain", "bits": content})["url"]).path

    def list_rows(self) -> str:
        return str(self._call("wp.getPosts", {"number": 100_000}, ["post_title"]))

    def _call(self, method: str, *arguments: object) -> Any:
        request = xmlrpc.client.dumps((1, USER, PASSWORD, *arguments), method)
        try:
            return xmlrpc.client.loads(expect(200, self.http.post("/xmlrpc.php", content=request)).text)[0][0]
        except (xmlrpc.client.Fault, ExpatError) as error:  # without its database, WordPress sends an empty page
            raise httpx.HTTPError(str(error)) from error
