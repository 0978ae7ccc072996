"""A Compose project that runs under Docker on a node, for the tests of --from-docker in the lab and in a VM."""

from __future__ import annotations

import contextlib
import itertools
import json
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Protocol

from tests.cluster.lab import images

HOST, PORT, LOGIN = "shop.example.org", 8081, "admin:secret"
MOVE = "orchestr8 compose up --from-docker"
DIRECTORY = "/root/shop"
RESTART_POLICIES = {"store": "always", "web": "unless-stopped", "traefik": "always"}

# Outside Docker, `web` crashes if conf/fail exists, and does not listen while conf/hang exists.
_FILE = """\
services:
  store:
    build: .
    restart: always
    user: "1000:1001"
    command: sh -c "trap exit TERM; httpd -f -p 8080 -h /conf/store & wait"
    ports: ["8081:8080"]
    volumes: ["data:/data", "./conf:/conf"]
  web:
    image: local-only:1
    restart: unless-stopped
    depends_on: [store, traefik]
    command:
      - sh
      - -c
      - |
        trap exit TERM
        test -e /.dockerenv || test ! -e /conf/fail || { echo broken here; exit 3; }
        test -e /.dockerenv || while test -e /conf/hang; do sleep 0.3; done
        httpd -f -p 8080 -h /conf/web & wait
    volumes: ["./conf:/conf:ro"]
    labels:
      traefik.enable: "true"
      traefik.http.routers.shop.rule: Host(`shop.example.org`)
      traefik.http.routers.shop.entrypoints: web
      traefik.http.routers.admin.rule: Host(`admin.example.org`) && PathPrefix(`/app`)
      traefik.http.routers.admin.entrypoints: websecure
      traefik.http.routers.admin.tls: "true"
      traefik.http.routers.admin.middlewares: login@file,strip
      traefik.http.middlewares.strip.stripprefix.prefixes: /app
      traefik.http.services.shop.loadbalancer.server.port: "8080"
volumes:
  data:
"""
_PROXY = """\
services:
  traefik:
    image: traefik:3
    restart: always
    ports: ["80:80", "443:443"]
    volumes:
      - /run/docker.sock:/var/run/docker.sock
      - ./traefik.yml:/etc/traefik/traefik.yml:ro
      - ./dynamic:/dynamic:ro
"""
# The image is empty apart from BusyBox, so the program and its libraries come from the host.
_REAL_TRAEFIK = """\
      - {}:/traefik:ro
      - /lib:/lib:ro
      - /lib64:/lib64:ro
    command: /traefik
"""
_PORT_HOLDER = """\
    command: sh -c "trap exit TERM; httpd -f -p 80 & wait"
"""
_TRAEFIK_SETTINGS = """\
global: {checkNewVersion: false, sendAnonymousUsage: false}
providers: {docker: {exposedByDefault: false}, file: {directory: /dynamic}}
entryPoints:
  web: {address: ":80", transport: {lifeCycle: {graceTimeOut: 1s}}}
  websecure: {address: ":443", transport: {lifeCycle: {graceTimeOut: 1s}}}
"""
_LOGIN_MIDDLEWARE = 'http.middlewares.login.basicAuth.users = ["admin:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="]'
# Each write also replaces a file, so that the last copy must add and delete files.
_WRITE = """\
#!/bin/sh
echo $QUERY_STRING >>/data/rows && rm -f /data/last-* && touch /data/last-$QUERY_STRING && printf '\\nstored'
"""
_READ = "#!/bin/sh\necho; wget -qO- http://store:8080/name\n"
_SEED = """\
chown 1000:1001 /data; chmod 750 /data; cd /data; mkdir -m 2770 private; echo key >private/key; chmod 600 private/key
ln private/key linked; ln -s /etc/shadow link; dd if=/bin/busybox of=sparse bs=4096 count=1 seek=250000
chown -R 70:71 private; echo cached >/cache/entry
"""
_LIST = "cd /data; stat -c '%n %a %u:%g %h %s %Y' private/key linked link sparse; stat -c '%a %u:%g' . private"


class DockerHost(Protocol):
    def attempt(self, line: str, input: str = "") -> subprocess.CompletedProcess[str]:
        """Run a shell command as root, with docker, docker-compose and orchestr8 in the PATH."""

    def curl(self, *arguments: str) -> str:
        """Run curl outside the host, with every name resolved to the host."""

    def until(self, what: str, check: Callable[[], object]) -> object: ...


def root_archive(path: Path) -> Path:
    """Write the files of the project's images, for `docker import`."""
    image = images.build("root", "1", images.busybox_files())
    path.write_bytes(image.blobs[json.loads(image.manifest)["layers"][0]["digest"]])
    return path


class DockerProject:
    """Starts the project. Without the path of a real ``traefik``, the proxy only holds the ports."""

    def __init__(self, host: DockerHost, archive: str, traefik: Path | None) -> None:
        self.host = host
        proxy = _PROXY + (_REAL_TRAEFIK.format(traefik) if traefik else _PORT_HOLDER)
        self.run_anywhere(f"mkdir -p {DIRECTORY}/conf/store/cgi-bin {DIRECTORY}/conf/web/cgi-bin {DIRECTORY}/dynamic")
        for path, text in {
            "compose.yaml": _FILE,
            "compose.override.yaml": proxy,
            "traefik.yml": _TRAEFIK_SETTINGS,
            "dynamic/login.toml": _LOGIN_MIDDLEWARE,
            "conf/store/name": "the store",
            "conf/store/cgi-bin/write": _WRITE,
            "conf/web/cgi-bin/read": _READ,
        }.items():
            self.run(f"cat >{path}; chmod 755 {path}", text)
        self.run(f"docker import -c 'ENV PATH=/bin' -c 'VOLUME /cache' {archive} shop-store")
        self.run(f"docker import -c 'ENV PATH=/bin' {archive} local-only:1; docker tag local-only:1 traefik:3")
        self.run("docker-compose up -d --no-build; docker exec -i -u 0 shop-store-1 sh -e", _SEED)
        self._files = self.run("docker exec -i -u 0 shop-store-1 sh", _LIST)
        self._inventory = self._docker_inventory()
        self._has_traefik = traefik is not None
        self._numbers = itertools.count(1)
        self.acknowledged: set[str] = set()
        self.assert_runs_in_docker()

    def run_anywhere(self, line: str, input: str = "", code: int = 0) -> str:
        done = self.host.attempt(f"exec 2>&1; set -e; {line}", input)
        assert done.returncode == code, f"`{line}` ended with {done.returncode}:\n{done.stdout}"
        return done.stdout.strip()

    def run(self, line: str, input: str = "", code: int = 0) -> str:
        """Run a command in the project's directory, and return its output and errors."""
        return self.run_anywhere(f"cd {DIRECTORY}; {line}", input, code)

    def write(self) -> bool:
        number = str(next(self._numbers))
        if is_stored := self.host.curl(f"http://{HOST}:{PORT}/cgi-bin/write?{number}") == "stored":
            self.acknowledged.add(number)
        return is_stored

    @contextlib.contextmanager
    def under_writes(self) -> Iterator[None]:
        def write_until_stopped() -> None:
            while not stopped.wait(0.2):
                self.write()

        stopped, writer = threading.Event(), threading.Thread(target=write_until_stopped)
        writer.start()
        try:
            yield
        finally:
            stopped.set()
            writer.join()

    def start_hanging_move(self) -> None:
        """Start the move on a terminal, and wait until it is stuck between Docker's stop and the opening."""
        self.run("touch conf/hang; rm -f /root/move.*")
        move = f"echo \\$\\$ >/root/move.pid; exec {MOVE} --yes --timeout 15m"
        terminal = f'echo $$ >/root/move.terminal; exec script -qfec "{move}" /root/move.log'
        self.run(f"setsid -f sh -c '{terminal}' </dev/null >/dev/null 2>&1")

        def is_stuck() -> bool:
            log = self.run("cat /root/move.log || true")
            assert "error:" not in log and "Traceback" not in log, log
            return "deployment.apps/web created" in log

        self.host.until("the services are created", is_stuck)
        assert not self.write()

    def wait_for_command(self) -> str:
        self.host.until("the command exits", lambda: self.host.attempt("kill -0 $(cat /root/move.pid)").returncode)
        return self.run("cat /root/move.log")

    def restart_policies(self) -> dict[str, str]:
        """Return the restart policy of each service, with a `-` in front if its container is stopped."""
        listed = json.loads(self.run("docker inspect $(docker ps -aq)"))
        return {
            each["Config"]["Labels"]["com.docker.compose.service"]: ("" if each["State"]["Running"] else "-")
            + each["HostConfig"]["RestartPolicy"]["Name"]
            for each in listed
        }

    def assert_runs_in_docker(self) -> None:
        self.host.until("Docker runs the project", lambda: self.restart_policies() == RESTART_POLICIES)
        self.host.until("a write succeeds", self.write)
        if self._has_traefik:
            self._assert_routes_work()
        assert self.acknowledged <= set(self.run("docker exec shop-store-1 cat /data/rows").split())
        assert self.run("orchestr8 get deployments,services,ingresses -n shop -o name 2>/dev/null") == ""
        assert self._docker_inventory() == self._inventory

    def assert_moved(self) -> None:
        assert self.restart_policies() == dict.fromkeys(RESTART_POLICIES, "-no")
        assert self._docker_inventory() == self._inventory
        self.host.until("a write succeeds", self.write)
        self._assert_routes_work()
        inside = "orchestr8 exec -n shop -i deploy/store -- sh"
        assert self.acknowledged <= set(self.run(inside, "cat /data/rows").split())
        assert self.run(inside, "cat /cache/entry; readlink /data/link").split() == ["cached", "/etc/shadow"]
        assert int(self.run(inside, "du -k /data/sparse").split()[0]) < 1024
        assert self.run(_LIST.replace("/data", self.claim_directory())) == self._files

    def claim_directory(self) -> str:
        volume = self.run("orchestr8 get pvc data -n shop -o jsonpath={.spec.volumeName}")
        return f"/var/lib/orchestr8/worker/volumes/{volume}/data"

    def volume_directory(self) -> str:
        return self.run("docker volume inspect -f {{.Mountpoint}} shop_data")

    def _assert_routes_work(self) -> None:
        page = f"http://{HOST}/cgi-bin/read"
        self.host.until("the site responds", lambda: self.host.curl(page) == "the store")
        admin = ("--insecure", "https://admin.example.org/app/cgi-bin/read")
        self.host.until("the login works", lambda: self.host.curl("--user", LOGIN, *admin) == "the store")
        assert self.host.curl("--output", "/dev/null", "--write-out", "%{http_code}", *admin) == "401"

    def _docker_inventory(self) -> list[str]:
        return sorted(self.run("docker ps -aq; docker images -q; docker volume ls -q").split())
