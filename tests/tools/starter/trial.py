"""Write a project's Dockerfile, build it with Podman, start it, and request its pages.

Only the steps up to the installation of the dependencies have a network, in which only the registries' names resolve.
The project's own build, its server and the requests run without one.
"""

from __future__ import annotations

import contextlib
import dataclasses
import html
import re
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import IO, NamedTuple
from urllib.parse import urljoin

from orchestr8.api.images.dockerfile import Dockerfile
from orchestr8.api.images.dockerfile.context_files import ContextFiles
from orchestr8.applications.starter.dockerfile import compose_starter
from orchestr8.applications.starter.project import SourceTree
from orchestr8.applications.starter.public_variables import public_arguments
from orchestr8.cli.applications.builds.context import BuildContext
from orchestr8.cli.applications.deploy.starter import FilesOnDisk
from orchestr8.errors import BadRequest
from tests.tools.starter.images import CERTIFICATES, PODMAN, RUN_OPTIONS, STATE, ensure_image

_REGISTRIES = ("registry.npmjs.org", "registry.yarnpkg.com", "deb.debian.org", "pypi.org", "files.pythonhosted.org")
_CACHES = ("/root/.npm", "/root/.cache", "/root/.yarn", "/usr/local/share/.cache")
_DOWNLOAD = re.compile(r"RUN .*\b(?:install|ci|sync)\b")
_OFFLINE = ("unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh")  # a build may request its own pages
_ORIGIN = "http://127.0.0.2"  # a server that listens only on localhost refuses this address
_BUILD_SECONDS = 3000
_START_SECONDS = 300


@dataclasses.dataclass(frozen=True)
class Trial:
    """``pages`` maps paths to a text in the page or in its scripts. ``hidden`` texts and paths must not be served."""

    name: str
    directory: Path
    pages: Mapping[str, str] = dataclasses.field(default_factory=lambda: {"/": ""})
    hidden: tuple[str, ...] = ()
    build_args: Mapping[str, str] = dataclasses.field(default_factory=dict)
    variables: Mapping[str, str] = dataclasses.field(default_factory=dict)
    run_options: tuple[str, ...] = ()  # of `podman run`, such as a volume
    release_command: str = ""
    last_words: str = ""  # which the server prints after SIGTERM


class Outcome(NamedTuple):
    """``result`` is served, refused, exited (for a program that is not a server) or failed."""

    result: str
    detail: str = ""


class _Failed(Exception):
    pass


def run_trial(trial: Trial) -> Outcome:
    """The project's own Dockerfile is ignored. The output goes to logs/NAME.log in STATE."""
    (STATE / "logs").mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=STATE) as scratch, (STATE / f"logs/{trial.name}.log").open("w", 1) as log:
        source, image = Path(scratch, "source"), f"localhost/trial-{trial.name}"
        shutil.copytree(trial.directory, source, symlinks=True, ignore=shutil.ignore_patterns("node_modules"))
        try:
            starter = compose_starter(SourceTree(FilesOnDisk(trial.directory), trial.build_args, trial.variables))
        except BadRequest as error:
            return Outcome("refused", error.message)
        (source / "Dockerfile").write_text(starter.dockerfile)
        if not (source / ".dockerignore").exists():
            (source / ".dockerignore").write_text(starter.dockerignore)
        print(starter.dockerfile, *starter.warnings, sep="\n", file=log)
        arguments = public_arguments(starter.dockerfile, trial.variables, trial.build_args)[0]
        try:
            _build(source, arguments, image, log)
            return _serve(trial, image, int(re.findall(r"(?m)^EXPOSE (\d+)", starter.dockerfile)[-1]), log)
        except (_Failed, subprocess.TimeoutExpired) as error:
            return Outcome("failed", str(error))
        finally:
            _podman("rmi", "--ignore", "--no-prune", image, *(f"{image}-{each}" for each in range(1, 4)))


def download_options() -> list[str]:
    """Return Podman's options for a container that reaches the registries, with this machine's settings and caches."""
    options = ["--network=host", "--dns=none", f"--volume=/etc/ssl/certs/ca-certificates.crt:{CERTIFICATES}:ro"]
    options += [f"--add-host={each}:{socket.gethostbyname(each)}" for each in _REGISTRIES]
    for each in _CACHES:
        (cache := STATE / "caches" / each.replace("/", "_")).mkdir(parents=True, exist_ok=True)
        options.append(f"--volume={cache}:{each}")
    return options


def _build(source: Path, arguments: Mapping[str, str], image: str, log: IO[str]) -> None:
    context, directory, file = BuildContext(source, None), source.with_name("context"), source.with_name("Steps")
    Dockerfile(context.dockerfile, arguments, "", "amd64", ()).check(ContextFiles(context.entries))
    context.copy_to(directory)
    text = context.dockerfile
    for each in re.findall(r"(?m)^FROM (\S+:\S+)", text):
        ensure_image(each)
    if found := re.search(r"(?ms)^COPY <<'EOF' (\S+)\n(.*?)^EOF$", text):  # which older versions of Podman cannot read
        (directory / ".here-document").write_text(found[2])
        text = text.replace(found[0], f"COPY .here-document {found[1]}")
    command = [*PODMAN, "build", "--pull-never", "--force-rm", f"--file={file}", "--ignorefile=/dev/null"]
    command += [f"--build-arg={name}={value}" for name, value in arguments.items()]
    finished = ""
    for index, stage in enumerate(re.split(r"(?m)^(?=FROM )", text)):
        lines = stage.splitlines()
        if last := max((number for number, each in enumerate(lines, 1) if _DOWNLOAD.match(each)), default=0):
            steps = "\n".join(lines[:last])
            file.write_text(finished * ("--from=" in steps) + steps)
            options = [*download_options(), "--layers", f"--tag={image}-{index}"]
            _run("the installation", [*command, *options, str(directory)], log)
            arguments_so_far = (each for each in lines[:last] if each.startswith("ARG "))
            lines[:last] = [re.sub(r"FROM \S+", f"FROM {image}-{index}", lines[0]), *arguments_so_far]
        finished += "".join(f"{each}\n" for each in lines)
    file.write_text(finished)
    _run("the build", [*_OFFLINE, *command, "--layers=false", "--network=host", f"--tag={image}", str(directory)], log)


def _run(subject: str, command: list[str], log: IO[str]) -> None:
    streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
    if subprocess.run(command, timeout=_BUILD_SECONDS, check=False, **streams).returncode:
        raise _Failed(f"{subject} failed: see {log.name}")


def _podman(*arguments: str) -> str:
    done = subprocess.run([*_OFFLINE, *PODMAN, *arguments], capture_output=True, text=True, check=False)
    return (done.stdout + done.stderr * (arguments[0] == "logs")).strip()


@contextlib.contextmanager
def _container(options: list[str], log: IO[str]) -> Iterator[str]:
    name = _podman("run", "--detach", *options)
    try:
        yield name
    finally:
        print(_podman("logs", name), file=log)
        _podman("rm", "--force", "--time=0", name)


def _serve(trial: Trial, image: str, port: int, log: IO[str]) -> Outcome:
    options = ["--network=none", *RUN_OPTIONS, *trial.run_options]
    options += [f"--env={name}={value}" for name, value in trial.variables.items()]
    if trial.release_command:
        command = [*_OFFLINE, *PODMAN, "run", "--rm", *options, image, "sh", "-c", trial.release_command]
        _run("the release command", command, log)
    with _container([*options, image], log) as name:
        client = _Client(_podman("inspect", "--format={{.State.Pid}}", name), port)
        deadline = time.monotonic() + _START_SECONDS
        while not client.get("/")[0]:
            state = _podman("inspect", "--format={{.State.Running}} {{.State.ExitCode}}", name)
            if state == "false 0":
                return Outcome("exited", _podman("logs", name)[-100:].replace("\n", " "))
            if not state.startswith("true") or time.monotonic() > deadline:
                raise _Failed(f"no server listens: see {log.name}")
            time.sleep(1)
        assets = _check_pages(trial, client)
        _podman("stop", "--time=20", name)
        if _podman("inspect", "--format={{.State.ExitCode}}", name) == "137":
            raise _Failed("SIGTERM did not stop the server")
        if trial.last_words not in _podman("logs", name):
            raise _Failed("the server did not finish its work after SIGTERM")
    return Outcome("served", f"{assets} assets")


class _Client(NamedTuple):
    process: str
    port: int

    def get(self, path: str) -> tuple[int, str, str]:
        """Return the status, the media type and the body. The status is 0 if nothing answers."""
        if self.process in ("", "0"):
            return 0, "", ""
        curl = ["curl", "-sgL", "--noproxy", "*", "-m", "60", "-w", "\n%{http_code} %{content_type}"]
        command = ["nsenter", "-t", self.process, "-n", *curl, f"{_ORIGIN}:{self.port}{path}"]
        output = subprocess.run(command, capture_output=True, check=False).stdout.decode(errors="replace")
        body, _, summary = output.rpartition("\n")
        status, _, media_type = summary.partition(" ")
        return int(status or 0), media_type, body


def _check_pages(trial: Trial, client: _Client) -> int:
    """Return the number of scripts and style sheets, each of which must load."""
    served, count = "", 0
    for path, expected in trial.pages.items():
        status, _, text = client.get(path)
        if status != 200:
            raise _Failed(f"{path} gave {status}")
        if re.search(r"/@vite/client|webpack-hmr|/ng-cli-ws", text):
            raise _Failed("a development server runs")
        base = next(iter(re.findall(r'<base href="(/[^"]*)"', text)), path)
        for link in sorted({*re.findall(r"""(?:src|href)=["'](?!//|\w+:)([^"']+\.(?:m?js|css))["'?]""", text)}):
            status, media_type, asset = client.get(urljoin(base, html.unescape(link)))
            if status != 200 or "html" in media_type:
                raise _Failed(f"{link} gave {status} {media_type}")
            text, count = text + asset, count + 1
        if expected not in text:
            raise _Failed(f"{path} lacks {expected!r}")
        served += text
    for each in trial.hidden:
        is_path = each.startswith("/")
        if client.get(each)[0] == 200 and "html" not in client.get(each)[1] if is_path else each in served:
            raise _Failed(f"{each} is published")
    return count
