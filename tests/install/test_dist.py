"""Tests of the `make dist` artifacts: third-party verification, reproducibility, and running on minimal hosts."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
from license_expression import get_spdx_licensing
from packageurl import PackageURL

from bundle.build_support import SOURCE
from orchestr8.release import file
from orchestr8.release.manifest import own_architecture
from tests.install import debian, dist
from tests.install.looks import haproxy_service
from tests.install.machine import machines
from tests.install.working_tree import clone_working_tree
from tests.support.download_cache import CACHE

AUTHORITIES = "/etc/ssl/certs/ca-certificates.crt"
# Run the command $2 without a network in the read-only root $0. The directory $1/given is mounted at /mnt.
ENTER = """\
ip link set lo up
mount -t overlay overlay -o "lowerdir=$1/above:$0" "$1/root"
cd "$1/root"; mount -t proc proc proc; mount --rbind /dev dev; mount -t tmpfs -o mode=755 cache var/cache
mount --bind "$1/given" mnt
exec env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot . /bin/sh -ec "$2"
"""


def output(*command: str | Path, **options) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=1800, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def build(source: Path, directory: Path, **options) -> Path:
    dist.key()
    chosen = [f"--output={directory}", f"--signing-key={dist.KEY_FILE}", f"--downloads={CACHE.downloads}"]
    output(sys.executable, "-m", "bundle", *chosen, cwd=source, **options)
    return directory


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build(SOURCE, tmp_path_factory.mktemp("dist"))


def test_sha256sum_and_openssl_verify_every_artifact(built):
    checked = {line.removesuffix(": OK") for line in output("sha256sum", "-c", "SHA256SUMS", cwd=built).splitlines()}
    assert {Path(name).suffix for name in checked} == {"", ".deb", ".whl", ".json"}
    assert set(os.listdir(built)) - checked == {"SHA256SUMS", "SHA256SUMS.sig", "signing-key.pem"}
    (line,) = (each for each in (SOURCE / "docs/reference/release.md").read_text().splitlines() if "pkeyutl" in each)
    assert "Verified Successfully" in output(*line.split(), cwd=built)


@pytest.mark.slow
def test_build_is_reproducible_in_another_directory(built, tmp_path):
    """The second build reuses the packed third-party files, whose compilation and compression take most of the time.

    Our own code goes through the same two steps, so it is enough to check that those files are unpacked identically.
    """
    copy = tmp_path / "else where"
    clone_working_tree(copy)
    results, packed = copy / ".tmp/dist/results", f"bundled-{own_architecture()}"
    results.mkdir(parents=True)
    (results / packed).symlink_to(CACHE.results / packed)
    elsewhere = {"umask": 0o077, "env": {**os.environ, "TZ": "Asia/Tokyo", "HOME": str(tmp_path)}}
    unpack = [sys.executable, "-m", "tests.install.third_party", CACHE.downloads]
    assert output(*unpack, cwd=copy, **elsewhere).splitlines() == output(*unpack, cwd=SOURCE).splitlines()
    again = build(copy, tmp_path / "dist", **elsewhere)
    assert (results / "code").is_dir()
    assert (again / "SHA256SUMS").read_text() == (built / "SHA256SUMS").read_text()
    assert (again / "SHA256SUMS.sig").read_bytes() == (built / "SHA256SUMS.sig").read_bytes()
    assert (built / "orchestr8").read_bytes() == dist.built().read_bytes()


def test_sbom_is_valid_cyclonedx_and_every_component_has_a_licence(built):
    text = (built / "contents.cdx.json").read_text()
    assert JsonStrictValidator(SchemaVersion.V1_6).validate_str(text) is None
    components = json.loads(text)["components"]
    with (built / "orchestr8").open("rb") as release:
        release.seek(-file.read_manifest(built / "orchestr8").archive_bytes, os.SEEK_END)
        with tarfile.open(fileobj=release, mode="r:gz") as tar:
            names = [name.split("/") for name in tar.getnames()]
    licensed = {name[2] for name in names if name[:2] == ["share", "licenses"]} - {"orchestr8", "common-licenses"}
    assert (
        {each["name"] for each in components} == licensed > {"libc6", "libssl3", "kubectl", "restic", "trio", "xterm"}
    )
    spdx = get_spdx_licensing()
    for each in components:
        assert PackageURL.from_string(each["purl"]).version == each["version"]
        if not (expression := each["licenses"][0].get("expression", "MIT")).startswith("LicenseRef-"):
            assert spdx.validate(expression).errors == []


def busybox_root(directory: Path) -> Path:
    """Return a root file system without a C library, with the CA bundle at Fedora's path."""
    for name in ("bin", "proc", "dev", "mnt", "var/cache", "etc/pki/tls/certs"):
        (directory / name).mkdir(parents=True)
    shutil.copy(shutil.which("busybox"), directory / "bin")
    output("chroot", directory, "/bin/busybox", "--install", "/bin")
    shutil.copy(AUTHORITIES, directory / "etc/pki/tls/certs/ca-bundle.crt")
    return directory


@pytest.mark.parametrize("system", [*debian.RELEASES, "busybox"])
def test_binary_runs_without_python_network_or_host_libraries(system, tmp_path):
    root = busybox_root(tmp_path / "busybox") if system == "busybox" else debian.root(system)
    for name in ("root", "given", "above/etc"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "above/etc/hosts").write_text("127.0.0.8 in-hosts\n")
    (tmp_path / "above/etc/resolv.conf").write_text("nameserver 127.0.0.1\n")
    shutil.copy(dist.built(), tmp_path / "given")
    shutil.copy(Path(__file__).with_name("self_check.py"), tmp_path / "given")
    line = """if command -v python3; then exit 1; fi
        PYTHONHOME=/nowhere /mnt/orchestr8 kubectl version --client | head -n 1
        /var/cache/orchestr8/*/bin/restic version
        /var/cache/orchestr8/*/bin/python3 -I /mnt/self_check.py"""
    unshare = ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child"]
    kubectl, restic, found = output(*unshare, "sh", "-ec", ENTER, root, tmp_path, line).splitlines()
    assert kubectl.startswith("Client Version: v1.")
    assert restic.startswith("restic 0.18.")
    assert json.loads(found) == {
        "addresses": ["127.0.0.8", "127.0.0.9"],
        "authorities": True,
        "libraries of the host": [],
        "sound databases": 1,
        "child": dist.version(),
        "file": dist.version(),
    }


@pytest.mark.slow
def test_deb_installs_dependencies_and_purging_it_leaves_the_cluster_running(built):
    (package,) = built.glob("*.deb")
    with machines(debian.root("trixie"), {"h1": "10.9.0.1"}) as booted:
        host = booted["h1"]
        host.put(package, "/root/orchestr8.deb")
        host.type(f"dpkg --purge {debian.SPARE_PACKAGE} && apt-get update")
        assert f"Setting up {debian.SPARE_PACKAGE} " in host.type("apt-get install -y /root/orchestr8.deb")
        assert haproxy_service(host) == ("disabled", "inactive")
        assert host.type("dpkg --verify orchestr8; systemctl list-unit-files 'orchestr8*' --no-legend; true") == ""
        host.type("ls /usr/share/man/man1/orchestr8-get.1.gz /usr/share/bash-completion/completions/orchestr8")

        host.type("orchestr8 master init --worker && orchestr8 example | orchestr8 apply -f - --wait")
        pids = [host.main_pid(f"orchestr8-{role}") for role in ("master", "worker")]
        host.type("apt-get purge -y orchestr8 && test ! -e /usr/lib/orchestr8")
        assert host.type("orchestr8 kubectl exec deploy/web -- python3 -c 'print(6 * 7)'") == "42"
        assert [host.main_pid(f"orchestr8-{role}") for role in ("master", "worker")] == pids

        # Other users cannot use root's cache, or a home directory that they do not own.
        host.type("useradd -m jo && useradd -M nohome && install -d -m 777 /srv/open")
        command = "/usr/local/lib/orchestr8/current/orchestr8 --version"
        refused = host.run("runuser", "-u", "nohome", "--", "sh", "-c", f"HOME=/srv/open {command}", check=False)
        assert "no cache of your own" in refused.stderr
        assert dist.version() in host.type(f"su jo -c '{command}'")
        assert host.type("stat -c '%U %a' /home/jo/.cache/orchestr8") == "jo 700"
