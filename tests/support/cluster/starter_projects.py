"""Fresh projects from their own generators, and a base image from Debian's packages that builds them offline."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from bundle.downloads import debian_sources
from tests.install.debian import kept

_PACKAGES = "python3-venv,python3-pip,python-is-python3,npm,nginx-light,ca-certificates"
_LIBRARIES = (
    *("django==5.2.7", "gunicorn==23.0.0", "whitenoise==6.11.0"),
    *("fastapi==0.118.0", "uvicorn==0.37.0", "wsproto==1.2.0", "uv==0.8.22"),
)
ENVIRONMENT = (
    "PATH=/usr/local/bin:/usr/bin:/usr/sbin",
    *("PIP_NO_INDEX=1", "PIP_FIND_LINKS=/wheels", "PIP_BREAK_SYSTEM_PACKAGES=1", "UV_FIND_LINKS=/wheels"),
    *("UV_OFFLINE=1", "npm_config_cache=/npm", "npm_config_offline=true"),
)
# The machine's settings for npm apply, but stay out of the image.
_GENERATE = r"""
cp "${NODE_EXTRA_CA_CERTS:-/etc/ssl/certs/ca-certificates.crt}" root/tmp/ca.crt
cat ~/.npmrc > root/tmp/.npmrc || true
cp /etc/hosts root/etc/hosts
HOME=/tmp TMPDIR=/tmp NODE_EXTRA_CA_CERTS=/tmp/ca.crt npm_config_cafile=/tmp/ca.crt \
  unshare --mount-proc --root=root sh -ec '
  mkdir /projects; cd /projects
  npx --yes express-generator@4.16.1 --no-view express
  npx --yes create-vite@5.5.5 vite --template vanilla
  for each in express vite; do (cd $each; npm install --cache /npm --no-audit; rm -r node_modules); done
  pip install -q --no-index --find-links /wheels --target /tmp/tools django uv
  PYTHONPATH=/tmp/tools python -m django startproject blog
  env -i PATH=/tmp/tools/bin:/usr/bin HOME=/tmp UV_FIND_LINKS=/wheels UV_OFFLINE=1 sh -ec "
    uv init --vcs none api; cd api; uv add --no-sync fastapi"'
mv root/projects .
find root/tmp root/dev root/usr/share/doc root/usr/share/locale root/usr/include -mindepth 1 -delete
{
  echo 'daemon off; pid /tmp/nginx.pid; error_log stderr; events {} http { access_log off; include mime.types;'
  for each in client_body proxy fastcgi uwsgi scgi; do echo "${each}_temp_path /tmp/$each;"; done
  echo 'include conf.d/*.conf; }'
} > root/etc/nginx/nginx.conf
tar -C root -cf base.tar .
rm -r root
"""


def starter_projects() -> Path:
    """Return a directory with base.tar, and with blog, api, express and vite below projects/."""
    return kept("starters", [_PACKAGES, *_LIBRARIES, _GENERATE], _make, "starter-projects")


def _make(directory: Path) -> None:
    directory.mkdir()
    system = ["--quiet", "--variant=essential", "--keyring=/usr/share/keyrings", f"--include={_PACKAGES}", "bookworm"]
    wheels = ["download", "-q", "--dest=root/wheels", "--python-version=3.11", "--only-binary=:all:", *_LIBRARIES]
    for command in (
        ["mmdebstrap", *system, "root", *debian_sources("bookworm")],
        [sys.executable, "-m", "pip", *wheels],
        ["sh", "-ec", _GENERATE],
    ):
        subprocess.run(command, cwd=directory, stdin=subprocess.DEVNULL, check=True)


if __name__ == "__main__":
    starter_projects()
