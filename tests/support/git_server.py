"""A real Git repository served over HTTP or HTTPS by git http-backend."""

from __future__ import annotations

import base64
import datetime as dt
import ssl
import subprocess
import threading
from contextlib import contextmanager
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from orchestr8.manifests import yaml_values
from orchestr8.pki import ca, certificates


class Repository:
    """A test repository. ``login`` is the required ``user:password``, and ``answer`` overrides Git's responses."""

    def __init__(self, directory, object_format="sha1"):
        self.directory = directory / "shop.git"
        self.url, self.authority_pem, self.login, self.answer, self.requests = "", b"", "", None, []
        self.environment = {"PATH": "/usr/bin:/bin", "HOME": str(directory), "GIT_CONFIG_NOSYSTEM": "1"}
        self.directory.mkdir()
        self.git("init", "-q", "-b", "main", f"--object-format={object_format}")

    def git(self, *words):
        who = ("-c", "user.name=Ann", "-c", "user.email=ann@example.com")
        return subprocess.check_output(
            ["git", *who, *words], cwd=self.directory, env=self.environment, text=True
        ).strip()

    def commit(self, files, message="Change the shop"):
        """Commit objects or bytes by path, and return the commit ID. A value of None deletes the file."""
        for name, content in files.items():
            path = self.directory / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.unlink(missing_ok=True)
            if content is not None:
                path.write_bytes(content if isinstance(content, bytes) else yaml_values.dump(content).encode())
        self.git("add", "-A")
        self.git("commit", "-q", "--allow-empty", "-m", message)
        return self.git("rev-parse", "HEAD")


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        repository = self.server.repository
        repository.requests.append(self.path)
        if repository.answer is not None:
            repository.answer(self)
            return
        if self.path.startswith("/shop/info/"):  # as GitLab does
            self.send_response(301)
            self.send_header("Location", self.path.replace("/shop/", "/shop.git/"))
            self.send_header("content-length", 0)
            self.end_headers()
            return
        wanted = f"Basic {base64.b64encode(repository.login.encode()).decode()}"
        if repository.login and self.headers["authorization"] != wanted:
            self.send_error(401)
            return
        path, _, query = self.path.partition("?")
        variables = {
            "GIT_PROJECT_ROOT": str(repository.directory.parent),
            "GIT_HTTP_EXPORT_ALL": "1",
            "GIT_PROTOCOL": self.headers.get("git-protocol", ""),
            "REQUEST_METHOD": self.command,
            "PATH_INFO": path,
            "QUERY_STRING": query,
            "CONTENT_TYPE": self.headers.get("content-type", ""),
        }
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        run = subprocess.run(
            ["git", "http-backend"],
            input=body,
            env=repository.environment | variables,
            capture_output=True,
            check=False,
        )
        self.send_response(int(run.stdout[8:11]) if run.stdout.startswith(b"Status: ") else 200)
        self.send_header("content-length", len(run.stdout.partition(b"\r\n\r\n")[2]))
        self.flush_headers()
        self.wfile.write(run.stdout)

    do_POST = do_GET

    def log_message(self, *_):
        pass


@contextmanager
def git_server(
    directory,
    *,
    tls=False,
    host="127.0.0.1",
    port=0,
    name="",
    object_format="sha1",
    inside=lambda make, *arguments: make(*arguments),
):
    """Yield an empty repository.

    ``inside`` opens the socket, and may do so in another network namespace. ``name`` replaces the address in the URL
    and in the certificate.
    """
    name = name or host
    repository = Repository(directory, object_format)
    with inside(ThreadingHTTPServer, (host, port), _Handler) as server:
        server.repository = repository
        server.handle_error = lambda *_: None  # clients are killed on purpose
        if tls:
            now = dt.datetime.now(dt.UTC)
            authority, key = ca.create(now), ca.new_key()
            subject = replace(certificates.master("git", (name,)), life=ca.CA_LIFE)  # a benchmark skips a year
            certificate = certificates.issue(authority, key.public_key(), subject, now)
            (directory / "server.pem").write_bytes(certificate + ca.key_to_pem(key))
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(directory / "server.pem")
            server.socket = context.wrap_socket(server.socket, server_side=True)
            repository.authority_pem = authority.certificate_pem
        repository.url = f"http{'s' * tls}://{name}:{server.server_port}/shop.git"
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield repository
        finally:
            server.shutdown()
