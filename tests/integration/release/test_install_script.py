"""Tests of a published release and its install script, which downloads from a server on 127.0.0.1."""

from __future__ import annotations

import functools
import http.server
import os
import shutil
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from bundle import publish, signing
from orchestr8.release.keys import SigningKey
from orchestr8.version import VERSION
from tests.fakes.releases import KEY, small_release

NUMBER = VERSION.partition("+")[0]
ARCHITECTURES = ("x86_64", "aarch64")
BINARY = "orchestr8-x86_64"
_PROGRAMS = "cat chmod curl grep gzip head ls mkdir mktemp mv openssl rm sh sha256sum sync tail tar touch"


class QuietHandler(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        pass


class Site:
    """A served directory, and a host that has only the listed programs and a chosen architecture and user."""

    def __init__(self, directory: Path, url: str) -> None:
        self.directory, self.url, self.files = directory, url, directory / "files"
        for name in ("bin", "tmp", "cache"):
            (directory / name).mkdir()
        for name in _PROGRAMS.split():
            (directory / "bin" / name).symlink_to(shutil.which(name))
        self.pretend("uname", 'case $1 in -m) echo "$MACHINE" ;; -s) echo Linux ;; *) echo "Linux $MACHINE" ;; esac')
        self.pretend("id", "echo 0")
        (directory / "key.pem").write_bytes(KEY.private_pem())

    def pretend(self, program: str, script: str) -> None:
        (path := self.directory / "bin" / program).unlink(missing_ok=True)
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)

    def build(self, architecture: str, version: str = NUMBER, key: SigningKey = KEY) -> Path:
        (build := self.directory / architecture).mkdir(exist_ok=True)
        for name in ("contents.cdx.json", f"orchestr8_{architecture}.deb", "orchestr8.whl"):
            (build / name).write_text(name)
        return small_release(build / "orchestr8", version, key=key, architecture=architecture).parent

    def publish(self, *builds: Path, version: str = NUMBER, url: str = "") -> Result:
        options = {"version": version, "url": url or self.url, "output": self.files}
        options |= {"signing-key": self.directory / "key.pem", "notes": self.directory / "notes.md"}
        words = [*(f"--{name}={value}" for name, value in options.items()), *map(str, builds)]
        return CliRunner().invoke(publish.main, words, catch_exceptions=False)

    def sign_again(self, key: SigningKey) -> None:
        signing.write_checksums(self.files, [self.files / BINARY], key)

    def install(self, *words: str, machine: str = "x86_64", length: int | None = None) -> subprocess.CompletedProcess:
        """Pipe the script, or its first ``length`` characters, into a shell."""
        paths = {"PATH": "bin", "TMPDIR": "tmp", "XDG_CACHE_HOME": "cache"}
        environment = {"MACHINE": machine, **{name: str(self.directory / path) for name, path in paths.items()}}
        script = (self.files / "install.sh").read_text()[:length]
        command = ["/bin/sh", "-s", "--", *words]
        done = subprocess.run(command, input=script, env=environment, capture_output=True, text=True, timeout=120)
        assert os.listdir(self.directory / "tmp") == []
        return done

    def refusal(self, **options) -> str:
        done = self.install(**options)
        assert (done.returncode, done.stdout) == (1, ""), done.stderr
        assert os.listdir(self.directory / "cache") == [], "the binary was run"
        return done.stderr


@pytest.fixture
def empty_site(tmp_path: Path) -> Iterator[Site]:
    with http.server.HTTPServer(("127.0.0.1", 0), functools.partial(QuietHandler, directory=tmp_path)) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield Site(tmp_path, f"http://127.0.0.1:{server.server_port}/files")
        finally:
            server.shutdown()
            thread.join()


@pytest.fixture
def site(empty_site: Site) -> Site:
    published = empty_site.publish(*map(empty_site.build, ARCHITECTURES))
    assert published.exit_code == 0, published.output
    return empty_site


@pytest.mark.parametrize("machine", ARCHITECTURES)
def test_script_runs_the_binary_of_the_hosts_architecture(site: Site, machine: str) -> None:
    done = site.install(machine=machine)
    assert (done.returncode, done.stdout) == (0, f"{NUMBER} install\n"), done.stderr
    (unpacked,) = site.directory.glob("cache/orchestr8/*/orchestr8")
    assert unpacked.read_bytes() == (site.directory / machine / "orchestr8").read_bytes()


def test_arguments_replace_the_command_and_only_the_default_needs_root(site: Site) -> None:
    site.pretend("id", "echo 1000")
    assert "needs root" in site.refusal()
    assert site.install("version", "-o", "json").stdout == f"{NUMBER} version -o json\n"


def test_script_works_with_wget_and_names_missing_programs(site: Site) -> None:
    (site.directory / "bin/curl").unlink()
    assert "neither curl nor wget" in site.refusal()
    (site.directory / "bin/wget").symlink_to(shutil.which("busybox"))
    (site.directory / "bin/openssl").rename(site.directory / "openssl")
    assert "needs OpenSSL 3" in site.refusal()
    (site.directory / "openssl").rename(site.directory / "bin/openssl")
    done = site.install()
    assert done.stdout == f"{NUMBER} install\n", done.stderr


@pytest.mark.parametrize("machine", ["armv7l", "x86"])
def test_architecture_without_a_release_is_refused(site: Site, machine: str) -> None:
    assert f"there is no binary for Linux {machine}" in site.refusal(machine=machine)


def test_modified_or_truncated_binary_is_not_run(site: Site) -> None:
    content = (site.files / BINARY).read_bytes()
    for changed in (content.replace(b"o8_fail() {", b"echo ran\no8_fail() {"), content[:-1], b""):
        (site.files / BINARY).write_bytes(changed)
        assert "does not match its signed checksum" in site.refusal()


def test_checksums_need_a_signature_by_the_key_in_the_script(site: Site) -> None:
    with (site.files / "SHA256SUMS").open("a") as sums:
        sums.write(f"{'0' * 64}  {BINARY}\n")
    assert "is not signed by the publisher's key" in site.refusal()
    site.sign_again(SigningKey.generate())  # this also replaces the server's signing-key.pem
    assert "is not signed by the publisher's key" in site.refusal()
    (site.files / "SHA256SUMS.sig").write_bytes(b"")
    assert "is not signed by the publisher's key" in site.refusal()
    (site.files / "SHA256SUMS.sig").unlink()
    assert f"cannot download {site.url}/SHA256SUMS.sig" in site.refusal()


def test_oversized_download_is_abandoned(site: Site) -> None:
    (site.files / "SHA256SUMS").write_bytes(bytes(200_000))
    assert f"cannot download {site.url}/SHA256SUMS\n" in site.refusal()


@pytest.mark.parametrize(("version", "architecture"), [("0.1.5", "x86_64"), (NUMBER, "aarch64")])
def test_signed_binary_of_another_version_or_architecture_is_not_run(site: Site, version, architecture) -> None:
    small_release(site.files / BINARY, version, architecture=architecture)
    site.sign_again(KEY)
    assert f"is not version {NUMBER} for x86_64" in site.refusal()


def test_truncated_script_does_nothing(site: Site) -> None:
    script = (site.files / "install.sh").read_text().rstrip()
    line_ends = (index for index, character in enumerate(script) if character == "\n")
    for length in {*line_ends, *range(len(script) - 40, len(script))}:
        done = site.install(length=length)
        assert (done.stdout, "downloading" in done.stderr) == ("", False), script[:length]


def test_every_published_file_is_signed_and_the_notes_have_the_address(site: Site) -> None:
    checked = subprocess.check_output(["sha256sum", "--check", "SHA256SUMS"], cwd=site.files, text=True)
    names = {line.removesuffix(": OK") for line in checked.splitlines()}
    assert names == set(os.listdir(site.files)) - {"SHA256SUMS", "SHA256SUMS.sig", "signing-key.pem"}
    forms = ("orchestr8-{}", "orchestr8_{}.deb", "contents-{}.cdx.json")
    assert names == {"install.sh", "orchestr8.whl", *(form.format(each) for form in forms for each in ARCHITECTURES)}
    notes = (site.directory / "notes.md").read_text()
    assert f"curl -fsSL {site.url}/install.sh | sudo sh" in notes
    assert "upgrades only from 0.3.0" in notes and "## 0.3.0" not in notes and "](docs/" not in notes


def test_builds_that_do_not_match_the_release_are_not_published(empty_site: Site) -> None:
    site = empty_site
    assert f"has version {NUMBER}+g1, not {NUMBER}" in site.publish(site.build("x86_64", f"{NUMBER}+g1")).stderr
    assert "not signed by a trusted key" in site.publish(site.build("x86_64", key=SigningKey.generate())).stderr
    assert "two builds are for x86_64" in site.publish(site.build("x86_64"), site.build("x86_64")).stderr
    assert "without special characters" in site.publish(site.build("x86_64"), url=f"{site.url}'x").stderr
    assert not site.files.exists()
    assert "has no section `## 99.0.0`" in site.publish(site.build("x86_64", "99.0.0"), version="99.0.0").stderr
    assert not (site.files / "install.sh").exists()
