"""Tests of installing packages with the real dnf and rpm, into a private root, from a signed local repository."""

from __future__ import annotations

import os
import shutil
import subprocess

import pytest

from orchestr8.cli.hosts.local import packages
from tests.support.doctor.systems import system

# The names in Enterprise Linux, which has no btrfs-progs and no catatonit of its own.
NEEDED = [
    *("ca-certificates", "conmon", "conntrack-tools", "crun", "e2fsprogs", "git-core", "gzip", "haproxy", "iproute"),
    *("netavark", "nftables", "podman", "tar", "wireguard-tools"),
]
SPEC = "Name: all\nVersion: 1\nRelease: 1\nSummary: -\nLicense: MIT\nBuildArch: noarch\n%description\n-\n"
SUBPACKAGE = "%package -n {0}\nSummary: -\nRecommends: optional\n%description -n {0}\n-\n%files -n {0}\n"


@pytest.fixture(scope="module")
def repository(tmp_path_factory):
    """Return a directory with empty packages and their key. All but the package `unsigned` are signed."""
    home = tmp_path_factory.mktemp("rpm")

    def run(*command):
        subprocess.run(command, cwd=home, env={"HOME": str(home), "PATH": os.environ["PATH"]}, check=True)

    (home / "all.spec").write_text(SPEC + "".join(map(SUBPACKAGE.format, (*NEEDED, "optional", "unsigned"))))
    run("rpmbuild", "--quiet", "-bb", "--nodeps", "--define=__spec_install_post %{nil}", "all.spec")
    directory = home / "rpmbuild/RPMS/noarch"
    try:
        run("gpg", "--batch", "--passphrase=", "--quick-generate-key", "test", "rsa2048", "sign", "never")
        run("gpg", "--armor", f"--output={directory}/key", "--export")
        signed = [each for each in directory.glob("*.rpm") if not each.name.startswith("unsigned")]
        run("rpmsign", "--addsign", "--define=_gpg_name test", f"--define=__gpg {shutil.which('gpg')}", *signed)
    finally:
        run("gpgconf", "--kill", "gpg-agent")
    run("createrepo_c", "--quiet", directory)
    return directory


@pytest.fixture
def installed(repository, tmp_path, monkeypatch):
    """Make this host a Rocky Linux whose PATH has only dnf and rpm. Return a function that lists its packages."""
    root, path = tmp_path / "root", tmp_path / "bin"
    (root / "etc/yum.repos.d").mkdir(parents=True)
    section = "[{}]\nname=test\nbaseurl=file://{}\ngpgcheck=1\ngpgkey=file://{}/key\nskip_if_unavailable=0\n"
    sections = section.format("test", repository, repository) + section.format("down", tmp_path / "none", repository)
    (root / "etc/yum.repos.d/test.repo").write_text(sections)
    path.mkdir()
    for name, options in {"dnf": f"--installroot={root} --releasever=9", "rpm": f"--root={root}"}.items():
        (path / name).write_text(f'#!/bin/sh\nHOME=/root PATH=/usr/bin exec {name} {options} "$@"\n')
        (path / name).chmod(0o755)
    (path / "env").symlink_to(shutil.which("env"))
    monkeypatch.setenv("PATH", str(path))
    monkeypatch.setattr(packages, "own_system", lambda: system("Rocky Linux 9"))
    query = ["rpm", "--query", "--all", "--queryformat=%{NAME}\n"]
    return lambda: sorted(set(subprocess.check_output(query, text=True).split()) - {"gpg-pubkey"})


def test_only_the_missing_packages_of_a_role_are_installed(installed, capsys):
    packages.install_missing(["master"])
    assert installed() == ["ca-certificates", "git-core", "iproute"]
    assert capsys.readouterr().out == "installing Enterprise Linux packages: ca-certificates iproute git-core\n"
    packages.install_missing(["master", "worker"])
    assert installed() == NEEDED
    assert "iproute" not in capsys.readouterr().out
    packages.install_missing(["master", "worker"])
    assert capsys.readouterr() == ("", "")


def test_unsigned_package_is_rejected(installed, capsys):
    assert not packages.install_packages(["haproxy", "unsigned"])
    assert installed() == []
    warning = " ".join(capsys.readouterr().err.split())
    assert "GPG check FAILED" in warning and "dnf install haproxy unsigned" in warning
