"""What the steps need from each application."""

from __future__ import annotations

import json
import re
import ssl
import threading
import time
from contextlib import ExitStack
from pathlib import Path

import httpx

from tests.cluster.api import X509_V_FLAG_NO_CHECK_TIME
from tests.cluster.lab.images import Image
from tests.fleet.record import Kind, Record, Write
from tests.fleet.shell import Shell

USER, PASSWORD = "ann", "open-sesame-42"


class Application:
    """An application as its operator deploys it, and as a client uses it over HTTPS.

    ``version`` is the published version that should be running, and ``edition`` counts the operator's own changes.
    """

    name: str
    namespace = "default"
    deployments: tuple[str, ...]  # including its databases
    versions: tuple[str, ...] = ("",)  # the oldest first
    source = ""  # what `get apps` must show under VERSION
    kinds: tuple[Kind, ...] = tuple(Kind)
    checks_dates = True  # of certificates, which a host with its own clock issues

    def __init__(self, shell: Shell, cleanup: ExitStack) -> None:
        self.shell, self.cleanup, self.record = shell, cleanup, Record()
        self.failures: list[str] = []  # of the requests that ``Fleet.writing`` has sent
        self.turn = threading.Lock()  # Gitea refuses one of two concurrent uploads to an issue
        self.host = f"{self.name}.example.test"
        self.version, self.edition = self.versions[0], 1
        self.project = shell.cluster.lab.directory / self.name  # on the operator's own computer, so it is never lost
        self.project.mkdir()

    # -- for each application to define -------------------------------------------------------------

    @classmethod
    def download(cls) -> Path | list[Path]:
        """Return the directory with its packages, or one for each version, from ``images.downloaded``."""
        raise NotImplementedError

    def images(self) -> list[Image]:
        """Return the stand-ins that it pulls from Docker Hub."""
        raise NotImplementedError

    def install(self) -> None:
        """Deploy it for the first time, call ``connect``, and create the client's account."""
        raise NotImplementedError

    def release(self) -> None:
        """Release ``version`` and ``edition``, and return once the cluster has reported success."""
        raise NotImplementedError

    def read_release(self) -> tuple[str, int]:
        """Return the version and the edition that it serves."""
        raise NotImplementedError

    def write_row(self, name: str) -> None:
        raise NotImplementedError

    def write_file(self, name: str, content: bytes) -> str:
        """Return the path from which the file can be downloaded."""
        raise NotImplementedError

    def list_rows(self) -> str:
        """Return any text that has the name of each row once."""
        raise NotImplementedError

    # -- the operator -------------------------------------------------------------------------------

    def run(self, command: str, **options: bool) -> str:
        """Run `orchestr8 COMMAND` in its namespace."""
        before, dashes, after = command.partition(" -- ")
        return self.shell(f"orchestr8 {before} -n {self.namespace}{dashes}{after}", **options)

    def upgrade(self) -> None:
        self.version = self.versions[-1]
        self.release()

    def change_an_option(self) -> None:
        """Change a variable, which must leave the version and the edition as they are."""
        self.run(f"set env app/{self.name} CHANGED_AT={time.time()}")
        self.run(f"rollout status app/{self.name}")

    def deploy(self, options: str) -> str:
        """Copy the project to the node, and run `orchestr8 deploy` in its directory there."""
        return self.shell(f"cp -r {self.project} .; cd {self.name}; orchestr8 deploy {options}")

    def list_pods(self) -> list[dict]:
        """Return the pod of each Deployment. They are found by name, to be independent of the boundary under test."""
        listed = json.loads(self.run("get pods -o json", quiet=True))["items"]
        pods = [each for each in listed if "deletionTimestamp" not in each["metadata"]]
        found = [
            (owner["name"].rpartition("-")[0], pod)
            for pod in pods
            for owner in pod["metadata"].get("ownerReferences", ())
            if owner["kind"] == "ReplicaSet"
        ]
        assert set(self.deployments) <= {name for name, _ in found}, [each["metadata"]["name"] for each in pods]
        return [pod for name, pod in found if name in self.deployments]

    def list_containers(self) -> set[tuple[str, str, int]]:
        """Return the pod, the ID and the number of restarts of each container."""
        return {
            (pod["metadata"]["name"], each["containerID"], each["restartCount"])
            for pod in self.list_pods()
            for each in pod["status"]["containerStatuses"]
        }

    def list_claims(self) -> set[str]:
        volumes = (each for pod in self.list_pods() for each in pod["spec"].get("volumes", ()))
        return {each["persistentVolumeClaim"]["claimName"] for each in volumes if "persistentVolumeClaim" in each}

    # -- the client ---------------------------------------------------------------------------------

    def connect(self) -> None:
        trust = self._trust = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.trust_its_ca()
        trust.verify_flags |= 0 if self.checks_dates else X509_V_FLAG_NO_CHECK_TIME
        transport = _ThroughNode(self.shell, verify=trust, limits=httpx.Limits(max_keepalive_connections=0))
        client = httpx.Client(base_url=f"https://{self.host}", transport=transport, timeout=120, trust_env=False)
        self.http = self.cleanup.enter_context(client)

    def trust_its_ca(self) -> None:
        self._trust.load_verify_locations(cadata=self.run(f"certificate ingress-ca {self.host}", quiet=True))

    def get(self, path: str) -> str:
        return self.http.get(path).raise_for_status().text

    def write(self, kind: Kind) -> Write:
        """Write once, without a retry. Raises httpx.HTTPError."""
        with self.turn:
            write = self.record.begin(kind, time.time())
            name = write.name
            path = self.write_row(name) if kind is Kind.ROW else self.write_file(f"{name}.txt", write.content)
            write.acknowledge(time.time(), path or "")
        return write

    def write_each_kind(self) -> None:
        for kind in self.kinds:
            self.write(kind)

    def compare(self) -> list[str]:
        """Return how the application differs from the record."""
        served, expected = self.read_release(), (self.version, self.edition)
        violations = [] if served == expected else [f"it serves {served} instead of {expected}"]
        rows = re.findall(r"\brow-\d+", self.list_rows()) if Kind.ROW in self.kinds else []
        responses = {each.path: self.http.get(each.path) for each in self.record.writes if each.path}
        files = {path: each.content for path, each in responses.items() if each.status_code == 200}
        return violations + self.record.compare(rows, files)


def expect(status: int, response: httpx.Response) -> httpx.Response:
    """A form that is shown again with an error has the status 200, so only the exact status acknowledges a write."""
    if response.status_code != status:
        message = f"{response.url} gave {response.status_code} instead of {status}: {response.text[:2000]}"
        raise httpx.HTTPStatusError(message, request=response.request, response=response)
    return response


class _ThroughNode(httpx.HTTPTransport):
    """Stands in for a DNS record that the operator keeps pointed at a running node."""

    def __init__(self, shell: Shell, **options: object) -> None:
        super().__init__(**options)
        self._shell = shell

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        url = request.url.copy_with(host=self._shell.host.ip)
        extensions = {**request.extensions, "sni_hostname": request.url.host}
        sent = httpx.Request(request.method, url, headers=request.headers, stream=request.stream, extensions=extensions)
        return super().handle_request(sent)
