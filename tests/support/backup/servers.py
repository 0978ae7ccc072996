"""Real backup targets: Garage for S3 and OpenSSH for SFTP, on 127.0.0.1 or on the segment of a lab.

`make test-packages` puts the programs in .tmp/. Each server has an ``address`` for `backup target set`, the
``credentials`` of its Secret, and ``kill`` and ``start``, which keep its data.
"""

from __future__ import annotations

import datetime as dt
import os
import secrets
import signal
import subprocess
import time
from pathlib import Path
from typing import TYPE_CHECKING, Self

from orchestr8.backup.restic.address import parse_address
from orchestr8.backup.restic.messages import Repository
from orchestr8.pki import ca, certificates
from tests import ROOT
from tests.support.ports import free_port

if TYPE_CHECKING:
    from tests.cluster.lab.lab import Lab

RESTIC = ROOT / ".tmp" / "restic" / "bin" / "restic"
_GARAGE = ROOT / ".tmp" / "garage" / "bin" / "garage"
_SSHD = ROOT / ".tmp" / "sshd"
S3_DOMAIN = "s3.test"  # Garage also serves its bucket as a subdomain of this name
_SEGMENT_IP = "10.77.0.1"
_START_SECONDS = 60


class Server:
    address: str
    credentials: dict[str, str]

    def __init__(self, directory: Path, lab: Lab | None = None) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.directory = directory
        self.ip = _SEGMENT_IP if lab else "127.0.0.1"
        self.port = free_port()
        self._lab = lab
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        try:
            self._set_up()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *exception: object) -> None:
        self.kill()

    def start(self) -> None:
        """Start the server unless it is running, and wait until it accepts connections."""
        if self._process is not None:
            return
        log = self.directory / "log"
        with log.open("ab") as output:
            if self._lab:
                process = self._lab.popen_outside(self._command(), stdout=output, stderr=output)
            else:
                process = subprocess.Popen(
                    self._command(), stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
                )
        self._process = process
        deadline = time.monotonic() + _START_SECONDS
        while not self._run("ss", "-Hltn", f"sport = :{self.port}"):
            assert process.poll() is None, log.read_text()
            assert time.monotonic() < deadline, log.read_text()
            time.sleep(0.05)

    def kill(self) -> None:
        if self._process is not None:
            if self._process.poll() is None:
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
            self._process = None

    def plain_restic(self, repository: Repository, *arguments: str) -> str:
        """Run restic as a user without a cluster would, and return its output."""
        options = ["--no-cache", "--repo", parse_address(repository.address).restic_location(repository.path)]
        environment = {"RESTIC_PASSWORD": repository.password, **self._restic_environment()}
        return self._run(str(RESTIC), *options, *self._restic_options(), *arguments, environment=environment)

    def _run(self, *argv: str, environment: dict[str, str] | None = None) -> str:
        command = self._lab.outside_command(argv) if self._lab else argv
        environment = {"PATH": os.environ["PATH"], **(environment or {})}
        done = subprocess.run(command, capture_output=True, text=True, env=environment, timeout=300, check=False)
        assert done.returncode == 0, f"{argv[0]} ended with {done.returncode}: {done.stderr}"
        return done.stdout

    def _restic_environment(self) -> dict[str, str]:
        return {}

    def _restic_options(self) -> list[str]:
        return []

    def _command(self) -> list[str]:
        raise NotImplementedError

    def _set_up(self) -> None:
        raise NotImplementedError


class Garage(Server):
    """An S3 server with the bucket ``backups``."""

    def address_of(self, prefix: str) -> str:
        """Return the address of a separate target in the same bucket."""
        return f"s3://backups/{prefix}?endpoint=http://{self.ip}:{self.port}&region=garage"

    def _set_up(self) -> None:
        key, secret = f"GK{secrets.token_hex(12)}", secrets.token_hex(32)
        self.address = self.address_of("home")
        self.credentials = {"AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": secret}
        rpc = f"127.0.0.1:{free_port()}"
        (self.directory / "garage.toml").write_text(
            f'metadata_dir = "{self.directory}/meta"\ndata_dir = "{self.directory}/data"\ndb_engine = "sqlite"\n'
            f'replication_factor = 1\ncompression_level = "none"\nrpc_bind_addr = "{rpc}"\nrpc_public_addr = "{rpc}"\n'
            f'rpc_secret = "{secrets.token_hex(32)}"\n'
            f'[s3_api]\ns3_region = "garage"\nroot_domain = ".{S3_DOMAIN}"\napi_bind_addr = "{self.ip}:{self.port}"\n'
        )
        self.start()
        node = self._garage("node", "id", "--quiet").partition("@")[0]
        self._garage("layout", "assign", "--zone", "test", "--capacity", "10G", node)
        self._garage("layout", "apply", "--version", "1")
        self._garage("bucket", "create", "backups")
        self._garage("key", "import", "--yes", key, secret)
        self._garage("bucket", "allow", "--read", "--write", "backups", "--key", key)

    def _garage(self, *arguments: str) -> str:
        return self._run(*self._command()[:-1], *arguments)

    def _command(self) -> list[str]:
        return [str(_GARAGE), "--config", str(self.directory / "garage.toml"), "server"]

    def _restic_environment(self) -> dict[str, str]:
        return {**self.credentials, "AWS_DEFAULT_REGION": "garage"}


class TlsProxy(Server):
    """HAProxy, which serves Garage over TLS with a certificate from a private CA."""

    def __init__(self, directory: Path, garage: Garage) -> None:
        super().__init__(directory)
        self._garage = garage

    def _set_up(self) -> None:
        now, key = dt.datetime.now(dt.UTC), ca.new_key()
        authority, subject = ca.create(now), certificates.kubelet_server("s3", [self.ip, f"backups.{S3_DOMAIN}"])
        chain = certificates.issue(authority, key.public_key(), subject, now)
        (self.directory / "server.pem").write_bytes(chain + ca.key_to_pem(key))
        (self.directory / "haproxy.cfg").write_text(
            "global\n maxconn 100\nlisten s3\n timeout connect 1m\n timeout client 5m\n timeout server 5m\n"
            f" bind {self.ip}:{self.port} ssl crt {self.directory}/server.pem\n"
            f" server garage {self._garage.ip}:{self._garage.port}\n"
        )
        self.address = f"s3://backups/home?endpoint=https://{self.ip}:{self.port}&region=garage"
        self.credentials = self._garage.credentials | {"ca.crt": authority.certificate_pem.decode()}
        self.start()

    def _command(self) -> list[str]:
        return ["haproxy", "-db", "-f", str(self.directory / "haproxy.cfg")]


class Sshd(Server):
    """An SFTP server that stores the target in ``files``, in the user's home directory. It needs root."""

    def _set_up(self) -> None:
        here = self.directory
        self.files = here / "files"
        self.files.mkdir(exist_ok=True)
        for name in ("host_key", "client_key"):
            self._run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(here / name))
        (here / "known_hosts").write_text(f"[{self.ip}]:{self.port} {(here / 'host_key.pub').read_text()}")
        (here / "passwd").write_text(f"keeper:*:0:0::{here}:/bin/sh\nsshd:*:65534:65534::/run/sshd:/bin/false\n")
        settings = [
            *(f"ListenAddress {self.ip}:{self.port}", f"HostKey {here}/host_key", "PidFile none", "StrictModes no"),
            *(f"AuthorizedKeysFile {here}/client_key.pub", "AuthenticationMethods publickey", "DisableForwarding yes"),
            *("Subsystem sftp internal-sftp", "ForceCommand internal-sftp"),
        ]
        for part in ("session", "auth"):  # OpenSSH 9.8 and 10 moved these parts into programs of their own
            if (program := _SSHD / "usr/lib/openssh" / f"sshd-{part}").exists():
                settings.append(f"Sshd{part.title()}Path {program}")
        (here / "sshd_config").write_text("\n".join(settings) + "\n")
        self.address = f"sftp://keeper@{self.ip}:{self.port}{self.files}"
        self.credentials = {
            "ssh-privatekey": (here / "client_key").read_text(),
            "known_hosts": (here / "known_hosts").read_text(),
        }
        self.start()

    def _command(self) -> list[str]:
        # Its own mounts give sshd its accounts and /run/sshd, and its sessions die with its PID namespace.
        libraries = ":".join(map(str, _SSHD.glob("usr/lib/*-linux-gnu")))
        script = (
            'mount --bind "$0/passwd" /etc/passwd && mount -t tmpfs -o mode=755 tmpfs /run && mkdir /run/sshd && '
            f'LD_LIBRARY_PATH={libraries} exec {_SSHD}/usr/sbin/sshd -D -e -f "$0/sshd_config"'
        )
        return ["unshare", "--mount", "--pid", "--kill-child", "sh", "-c", script, str(self.directory)]

    def _restic_options(self) -> list[str]:
        here = self.directory
        return ["--option", f"sftp.args=-F /dev/null -i {here}/client_key -oUserKnownHostsFile={here}/known_hosts"]
