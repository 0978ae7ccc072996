"""A real kube-apiserver with one etcd, as the reference to compare our API with.

    with Server(directory) as server:
        kubectl("--kubeconfig", server.kubeconfig, "get", "namespaces")

Privileged pods are allowed, as with every installer. Admission, RBAC and all other settings are Kubernetes' defaults.
No controllers or scheduler run. The server listens on 127.0.0.1, or on ``address`` in the caller's network namespace.
``make kubernetes-server`` installs it. It stores its data in Debian's etcd-server, without TLS.
"""

from __future__ import annotations

import datetime as dt
import subprocess
from contextlib import ExitStack, closing
from http.client import HTTPSConnection
from pathlib import Path
from types import TracebackType

from orchestr8.client import access
from orchestr8.pki import ca, certificates, files
from tests.cluster.api import Api, until
from tests.support.kubeconfigs import render_kubeconfig
from tests.support.ports import free_port

PROGRAM = Path(__file__).resolve().parents[2] / ".tmp" / "kubernetes-server" / "bin" / "kube-apiserver"
TOKEN = "token-of-the-administrator"
_SERVICES = "10.96.0.0/16"
_END_SECONDS = 10


class Server:
    """The kube-apiserver and etcd processes.

    ``directory`` is created for certificates, data and logs. ``kubeconfig`` belongs to the administrator, who can also
    authenticate with ``TOKEN``. With ``etcd_url``, the server uses that etcd instead of starting one.
    """

    def __init__(
        self, directory: Path, address: str = "127.0.0.1", flags: tuple[str, ...] = (), etcd_url: str = ""
    ) -> None:
        self._etcd_url = etcd_url
        self.kubeconfig = directory / "admin.kubeconfig"
        self.url = ""
        self._directory = directory
        self._address = address
        self._flags = flags
        self._processes: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Server:
        with ExitStack() as undo:
            undo.callback(self._stop)
            self._start()
            undo.pop_all()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stop()

    @property
    def pid(self) -> int:
        return self._processes[-1].pid

    @property
    def pids(self) -> list[int]:
        return [process.pid for process in self._processes]

    def restart(self) -> None:
        """Kill kube-apiserver and start it again. The other programs keep running."""
        process = next(each for each in self._processes if str(PROGRAM) in each.args)
        process.kill()
        process.wait()
        self._processes.remove(process)
        self.run(*process.args[process.args.index(str(PROGRAM)) :])

    def api(self) -> Api:
        """Return a client that authenticates as the administrator."""
        return Api(_here, self.kubeconfig)

    def versions(self) -> str:
        etcd = subprocess.run(["etcd", "--version"], capture_output=True, text=True, check=True).stdout.split()[2]
        kubernetes = subprocess.run([PROGRAM, "--version"], capture_output=True, text=True, check=True).stdout.split()
        return f"kube-apiserver {kubernetes[1].removeprefix('v')} with etcd {etcd}"

    def _start_etcd(self) -> str:
        etcd_port, peer_port = free_port(self._address), free_port(self._address)
        etcd, peer = f"http://{self._address}:{etcd_port}", f"http://{self._address}:{peer_port}"
        self.run(
            "etcd",
            f"--data-dir={self._directory}/etcd",
            *(f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}"),
            *(
                f"--listen-peer-urls={peer}",
                f"--initial-advertise-peer-urls={peer}",
                f"--initial-cluster=default={peer}",
            ),
        )
        return etcd

    def _start(self) -> None:
        api_port = free_port(self._address)
        self.url = f"https://{self._address}:{api_port}"
        self._write_identities()
        self.run(
            str(PROGRAM),
            f"--etcd-servers={self._etcd_url or self._start_etcd()}",
            *(f"--bind-address={self._address}", f"--secure-port={api_port}"),
            f"--advertise-address={self._address}",
            f"--service-cluster-ip-range={_SERVICES}",
            "--authorization-mode=Node,RBAC",
            "--allow-privileged",
            "--feature-gates=StrictIPCIDRValidation=true",  # the default from 1.36 on, and we announce a later version
            *(f"--tls-cert-file={self._directory}/tls.crt", f"--tls-private-key-file={self._directory}/tls.key"),
            *(f"--client-ca-file={self._directory}/ca.crt", f"--token-auth-file={self._directory}/tokens.csv"),
            f"--service-account-issuer={self.url}",
            f"--service-account-key-file={self._directory}/ca.crt",
            f"--service-account-signing-key-file={self._directory}/ca.key",
            *self._flags,
        )
        api = self.api()
        until("kube-apiserver is ready", lambda: self._is_ready(api), holds=bool, seconds=120, step=0.1)

    def _is_ready(self, api: Api) -> bool:
        """Return whether the server is ready and accepts pods.

        Also create the service account of the ``default`` namespace, which a controller would normally do.
        """
        for program, process in zip((PROGRAM.name, "etcd"), reversed(self._processes), strict=False):
            if process.poll() is not None:
                log = (self._directory / f"{program}.log").read_text(errors="replace")[-2000:]
                raise AssertionError(f"{program} exited with {process.returncode}: {log}")
        accounts = "/api/v1/namespaces/default/serviceaccounts"
        if not api.items(accounts):
            api.request("POST", accounts, {"metadata": {"name": "default"}})
        return self._has_finished_startup()

    def _has_finished_startup(self) -> bool:
        """Return whether the startup hooks have created the built-in objects, such as roles and the ServiceCIDR."""
        context = access.ssl_context(access.load([self.kubeconfig]))
        with closing(HTTPSConnection(self.url.removeprefix("https://"), timeout=60, context=context)) as connection:
            connection.request("GET", "/readyz")
            return connection.getresponse().read() == b"ok"

    def _write_identities(self) -> None:
        now = dt.datetime.now(dt.UTC)
        authority, key = ca.create(now), ca.new_key()
        certificate = certificates.issue(
            authority, key.public_key(), certificates.master("kubernetes", [self._address]), now
        )
        self._directory.mkdir(parents=True, exist_ok=True)
        files.save_authority(self._directory, authority)
        files.save_identity(
            self._directory, files.TlsIdentity(authority.certificate_pem, certificate, ca.key_to_pem(key))
        )
        self.kubeconfig.write_text(render_kubeconfig(authority, certificates.admin(), [self.url], now))
        (self._directory / "tokens.csv").write_text(f"{TOKEN},kubernetes-admin,1,{certificates.ADMINS}\n")

    def run(self, program: str, *arguments: str) -> None:
        """Start a program that is killed at the latest when this thread exits."""
        command = ["setpriv", "--pdeathsig", "KILL", program, *arguments]
        with (self._directory / f"{Path(program).name}.log").open("wb") as log:
            self._processes.append(
                subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self._directory)
            )

    def _stop(self) -> None:
        for process in reversed(self._processes):
            process.terminate()
            try:
                process.wait(_END_SECONDS)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        self._processes.clear()


def _here(function, *arguments):
    """Call ``function`` directly. A lab's client would enter the lab's network namespace here."""
    return function(*arguments)
