"""A private Podman store, with stand-ins for the base images: Debian, with its nginx or a program from conda-forge."""

from __future__ import annotations

import fcntl
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from bundle.downloads import debian_sources

STATE = Path(os.environ.get("STARTER_STATE") or Path(__file__).resolve().parents[3] / ".tmp/starter").resolve()
PODMAN = (
    *("podman", f"--root={STATE}/storage", f"--runroot={STATE}/run", f"--tmpdir={STATE}/tmp"),
    *("--storage-driver=overlay", "--cgroup-manager=cgroupfs", "--events-backend=none"),
)
RUN_OPTIONS = ("--cgroups=disabled", "--ulimit=nofile=20000:20000", "--ulimit=nproc=4096:4096")  # as in a lab
CERTIFICATES = "/etc/ssl/host.crt"  # where a download finds this machine's authorities
_DEBIAN = "localhost/stand-in-debian"
_NGINX = r"""
RUN apt-get update && apt-get install -y --no-install-recommends nginx-light && rm -r /var/lib/apt/lists/*
RUN { echo 'daemon off; pid /tmp/nginx.pid; error_log stderr; events {} http { access_log off; include mime.types;'; \
  for each in client_body proxy fastcgi uwsgi scgi; do echo "${each}_temp_path /tmp/$each;"; done; \
  echo 'include conf.d/*.conf; }'; } > /etc/nginx/nginx.conf
USER 101
CMD ["nginx"]
"""
# Like the official image of Node.js 26, this has neither corepack nor Yarn. node-gyp cannot download its headers here.
_NODE = f"""
COPY prefix /opt/node
RUN rm -f /opt/node/bin/corepack && useradd -m -u 1000 node
ENV PATH=/opt/node/bin:$PATH NODE_EXTRA_CA_CERTS={CERTIFICATES} npm_config_audit=false npm_config_fund=false
ENV npm_config_nodedir=/opt/node CPATH=/opt/node/include npm_config_update_notifier=false
ENV NEXT_TELEMETRY_DISABLED=1 DO_NOT_TRACK=1
"""
# The pattern of an image's name, the package from conda-forge, and the instructions. `prefix` holds that package.
RECIPES = [
    (r"nginxinc/nginx-unprivileged:.*", "", _NGINX),
    (r"node:(\d+).*", r"nodejs=\1", _NODE),
]


def hide_hybrid_cgroups() -> None:
    """Restart this program in a private mount namespace without the v2 tree that crun rejects, as a lab's hosts do."""
    tree = Path("/sys/fs/cgroup/unified")
    if (tree / "cgroup.procs").exists():
        script = f'umount {tree} && mount -t tmpfs tmpfs {tree} && exec "$@"'
        os.execvp("unshare", ["unshare", "--mount", "sh", "-c", script, "sh", sys.executable, *sys.orig_argv[1:]])


def ensure_image(name: str) -> None:
    """Make the stand-in for an image of Docker Hub. This downloads packages."""
    STATE.mkdir(parents=True, exist_ok=True)
    found, package, steps = next((x, *rest) for pattern, *rest in RECIPES if (x := re.fullmatch(pattern, name)))
    package = found.expand(package)
    stand_in = f"localhost/stand-in-{package.replace('=', '-') or 'nginx'}"
    with (STATE / "images.lock").open("w") as lock, tempfile.TemporaryDirectory(dir=STATE) as directory:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not _exists(_DEBIAN):
            options = ["--quiet", "--variant=minbase", "--keyring=/usr/share/keyrings"]
            _run("mmdebstrap", *options, "bookworm", f"{directory}/debian.tar", *debian_sources("bookworm"))
            path = "ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
            _run(*PODMAN, "import", "-q", f"--change={path}", f"{directory}/debian.tar", _DEBIAN)
        if not _exists(stand_in):
            if package:
                _run("micromamba", "create", "-qy", "-p", f"{directory}/prefix", "-c", "conda-forge", package)
            Path(directory, "Dockerfile").write_text(f"FROM {_DEBIAN}{steps}")
            _run(*PODMAN, "build", "-q", "--network=host", "--layers=false", "-t", stand_in, directory)
        _run(*PODMAN, "tag", stand_in, f"docker.io/{'' if '/' in name else 'library/'}{name}")


def _exists(image: str) -> bool:
    return subprocess.run([*PODMAN, "image", "exists", image], check=False).returncode == 0


def _run(*command: str) -> None:
    subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, check=True)
