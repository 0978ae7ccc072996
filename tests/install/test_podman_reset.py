"""Sites survive a reload, after which Podman 5 lacks its volume path, and a reset, which deletes systemd's socket."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.install import dist
from tests.install.conftest import ADDRESS, FILE
from tests.install.machine import machines

pytestmark = pytest.mark.slow

DOCKERFILE = """\
FROM scratch
COPY busybox index.html /
EXPOSE 8080
VOLUME /cache
CMD ["/busybox", "sh", "-c", "trap exit TERM; /busybox httpd -f -p 8080 -h / & wait"]
"""
VISIT = f"curl -fskm5 --resolve blog.test:443:{ADDRESS} https://blog.test"


def test_site_returns_without_a_command(root_of):
    with machines(root_of("trixie"), {"h1": ADDRESS}) as booted:
        host = booted["h1"]
        host.put(dist.built(), FILE)
        host.run(FILE, "install")
        host.run("orchestr8", "master", "init", "--worker", "--address", ADDRESS)
        host.write("/root/blog/Dockerfile", DOCKERFILE)
        host.write("/root/blog/index.html", "hello")
        host.put(Path("/bin/busybox"), "/root/blog/busybox")
        host.type("orchestr8 deploy blog --host blog.test")
        registries = json.dumps({"spec": {"registries": [{"prefix": f"{ADDRESS}:5000", "insecure": True}]}})
        host.run("orchestr8", "patch", "clustersettings", "cluster", "--type=merge", "-p", registries)
        host.wait_for("Podman has the setting", lambda: host.type(f"grep -r {ADDRESS} /etc/containers"))
        host.type("orchestr8 deploy blog -e AFTER=reload")
        for command in ("rmi -af", "system reset -f"):
            before = set(host.type("podman ps -q").split())
            host.run("podman", *command.split(), check=False)  # the worker may be quick enough to get in its way
            host.wait_for(f"the site answers after {command}", lambda: host.type(VISIT) == "hello", seconds=240)
            assert before.isdisjoint(host.type("podman ps -q").split())
