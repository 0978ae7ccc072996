"""Tests of the commands that set up a host, with real files and a real certificate service for `join`."""

import base64
import os
import subprocess
import sys

import click
import pytest
import yaml
from cryptography import x509

from orchestr8 import config
from orchestr8.cli.hosts.local.units import quote_for_unit
from orchestr8.pki import ca, certificates, files, join
from orchestr8.pki.authorities import Authorities
from orchestr8.util.names import with_port
from tests.support.cli.host_verbs import certificate_service_of, first, ok, run
from tests.support.pki.identities import today

__all__ = ["first"]  # fixtures


def test_ipv6_address_is_bracketed_when_a_port_follows(tmp_path):
    file = tmp_path / "master.toml"
    init = ["master", "init", "--name", "m1", "--address", "fd00::1", "--data-dir", tmp_path / "m1", "--config", file]
    bare = run(*init, "--member", "m2=fd00::2:7443", home=tmp_path)
    assert bare.exit_code != 0 and "write an IPv6 address in brackets, [fd00::11]:7443" in bare.output
    output = ok(*init, "--member", "m2=[fd00::2]:7443", home=tmp_path).output
    assert config.load_master(file).members == {"m1": "[fd00::1]:7443", "m2": "[fd00::2]:7443"}
    assert "orchestr8 join '[fd00::1]:7443' o8." in output  # zsh would expand the brackets
    servers = yaml.safe_load((tmp_path / ".kube" / "config").read_text())["clusters"][0]["cluster"]["extensions"]
    assert "https://[fd00::1]:6443" in servers[0]["extension"]["servers"]


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("10.0.0.1", "10.0.0.1:7443"),
        ("10.0.0.1:80", "10.0.0.1:80"),
        ("m1.lan", "m1.lan:7443"),
        ("fd00::1", "[fd00::1]:7443"),
        ("[fd00::1]", "[fd00::1]:7443"),
        ("[fd00::1]:80", "[fd00::1]:80"),
    ],
)
def test_master_address_gets_the_default_port_if_it_has_none(written, meant):
    assert with_port(written, 7443) == meant


def test_init_creates_the_ca_settings_kubeconfig_and_join_commands(first, tmp_path):
    file, output = first
    settings = config.load_master(file)
    assert settings.members == {"m1": "127.0.0.1:7443", "m2": "127.0.0.2:7443"}
    assert files.load_authority(tmp_path / "m1" / "pki") is not None
    written = yaml.safe_load((tmp_path / ".kube" / "config").read_text())
    assert written["clusters"][0]["cluster"]["server"] == "https://127.0.0.1:6443"
    assert "orchestr8 join 127.0.0.1:7443 o8." in output
    assert "--master --name m2" in output


def test_second_init_is_rejected(first, tmp_path):
    file, _ = first
    before = (tmp_path / "m1" / "pki" / "ca.key").read_bytes()
    result = run("master", "init", "--address", "127.0.0.1", "--data-dir", tmp_path / "m1", "--config", file)
    assert result.exit_code == 4
    assert "is already set up" in result.stderr
    assert (tmp_path / "m1" / "pki" / "ca.key").read_bytes() == before


def test_viewer_kubeconfig_lists_every_master(first, tmp_path):
    file, _ = first
    document = yaml.safe_load(ok("kubeconfig", "--viewer", "jo", "--config", file).stdout)
    cluster = document["clusters"][0]["cluster"]
    assert cluster["extensions"][0]["extension"]["servers"] == ["https://127.0.0.1:6443", "https://127.0.0.2:6443"]


def test_user_kubeconfig_has_the_user_name_and_groups(first):
    file, _ = first
    document = yaml.safe_load(
        ok("kubeconfig", "--user", "jo", "--group", "dev", "--group", "ops", "--config", file).stdout
    )
    pem = base64.b64decode(document["users"][0]["user"]["client-certificate-data"])
    assert x509.load_pem_x509_certificate(pem).subject.rfc4514_string() == "CN=jo,O=ops,O=dev"
    assert "1 to 64 characters" in run("kubeconfig", "--user", "j" * 65, "--config", file).stderr
    for wrong in (("--group", "dev"), ("--viewer", "jo", "--user", "jo")):
        assert run("kubeconfig", *wrong, "--config", file).exit_code == 2


CONTEXTS = {"orchestr8", "orchestr8-m1", "orchestr8-m2"}


def test_namespace_of_a_kubeconfig_is_set_changed_and_kept_on_renewal(first, tmp_path):
    own = tmp_path / ".kube" / "config"
    command = ("kubeconfig", "--user", "jo", "--config", first[0], "-o", own)
    for words, expected in (((*command, "-n", "shop"), "shop"), (("-n", "blog", *command), "blog"), (command, "blog")):
        ok(*words, home=tmp_path)
        namespaces = {
            each["name"]: each["context"].get("namespace") for each in yaml.safe_load(own.read_text())["contexts"]
        }
        assert namespaces == {f"jo@{name}": expected for name in CONTEXTS} | dict.fromkeys(CONTEXTS)
    before = own.read_text()
    for invalid in ("Shop", "", "shop\n"):
        assert "--namespace" in run(*command, "-n", invalid, home=tmp_path).stderr
    assert own.read_text() == before


THEIRS = """\
apiVersion: v1
clusters:
- {name: kind-a, cluster: {server: "https://127.0.0.1:40001"}}
contexts:
- {name: kind-a, context: {cluster: kind-a, user: kind-a}}
current-context: kind-a
users: [{name: kind-a, user: {token: t}}]
"""


def contexts_in(path):
    document = yaml.safe_load(path.read_text())
    return document["current-context"], {each["name"] for each in document["contexts"]}


def test_existing_output_file_requires_force(first, tmp_path):
    file, _ = first
    out = tmp_path / "jo.yaml"
    out.touch()
    assert f"export KUBECONFIG={out}" in ok("kubeconfig", "--config", file, "-o", out).stderr
    assert out.stat().st_mode & 0o777 == 0o600
    out.write_text(THEIRS)
    for who in ((), ("--viewer", "jo"), ("--admin", "jo")):  # --admin must fail before it creates a binding
        refused = run("kubeconfig", *who, "--config", file, "-o", out)
        assert refused.exit_code == 4 and "--force" in refused.stderr
        assert out.read_text() == THEIRS
    ok("kubeconfig", "--config", file, "-o", out, "--force")
    assert contexts_in(out) == ("orchestr8", CONTEXTS)


def test_the_default_kubeconfig_is_merged_and_the_printed_command_switches(first, tmp_path):
    file, _ = first
    own = tmp_path / ".kube" / "config"
    assert contexts_in(own) == ("orchestr8", CONTEXTS), "on a fresh host the new context is current"
    own.write_text(THEIRS)
    output = ok("kubeconfig", "--config", file, "-o", own, home=tmp_path).stderr
    assert contexts_in(own) == ("kind-a", {"kind-a", *CONTEXTS})
    command = output.partition("To switch:  ")[2].splitlines()[0]
    environment = {"HOME": str(tmp_path), "PATH": os.environ["PATH"]}
    subprocess.run([sys.executable, "-m", *command.split()], env=environment, check=True)
    assert contexts_in(own)[0] == "orchestr8"


def test_init_finishes_without_adding_a_key_to_a_foreign_kubeconfig(tmp_path):
    theirs = tmp_path / "jo.yaml"
    theirs.write_text(THEIRS)
    words = ("master", "init", "--address", "10.0.0.1", "--data-dir", tmp_path / "m1", "--config", tmp_path / "m.toml")
    result = ok(*words, "--name", "m1", "--kubeconfig", theirs, home=tmp_path)
    assert theirs.read_text() == THEIRS
    assert "is not your default kubeconfig" in result.stderr and "Recovery key" in result.stdout


def test_init_preserves_other_clusters_and_existing_settings(tmp_path, monkeypatch):
    a, b, settings = tmp_path / "a", tmp_path / "b", tmp_path / "master.toml"
    b.write_text(THEIRS)
    settings.write_text('[network]\ncluster_cidr = "10.80.0.0/16"  # as our routers know it\n')
    monkeypatch.setenv("KUBECONFIG", f"{a}:{b}")
    words = ("master", "init", "--name", "m1", "--data-dir", tmp_path / "m1", "--config", settings)
    refused = run(*words, "--address", "m1.lan", home=tmp_path)
    assert refused.exit_code == 2 and "specify an IP address" in refused.stderr
    assert not (tmp_path / "master.d").exists(), "a rejected command must change nothing"
    output = ok(*words, "--address", "10.0.0.1", home=tmp_path).stdout
    assert f"orchestr8 kubectl config use-context orchestr8 --kubeconfig={b}" in output
    assert contexts_in(b) == ("kind-a", {"kind-a", "orchestr8"}) and not a.exists()
    master_config = config.load_master(settings)
    assert (master_config.network.cluster_cidr, master_config.master.address) == ("10.80.0.0/16", "10.0.0.1")
    servers = yaml.safe_load(b.read_text())["clusters"][0]["cluster"]["extensions"][0]["extension"]["servers"]
    assert servers == ["https://127.0.0.1:6443", "https://10.0.0.1:6443"]


def test_token_for_an_unlisted_master_is_rejected(first):
    file, _ = first
    result = run("token", "for-member", "m9", "--config", file)
    assert result.exit_code == 1
    assert "other masters: m2" in result.stderr


def test_second_master_joins_with_the_printed_command(first, tmp_path):
    _, output = first
    token = next(word for word in output.split() if word.startswith("o8."))
    members = {"m1": "127.0.0.1:7443", "m2": "127.0.0.2:7443"}
    words = ["--master", "--name", "m2", "--own-address", "127.0.0.2"]
    places = ["--data-dir", tmp_path / "m2", "--config-dir", tmp_path / "etc2"]
    with certificate_service_of(tmp_path / "m1", members) as address:
        ok("join", address, token, *words, *places)
        again = run("join", address, token, *words, *places)
        replayed = run("join", address, token, *words, "--data-dir", tmp_path / "m3", "--config-dir", tmp_path / "etc3")
    (tmp_path / "etc2" / "master.toml").write_text("")
    settings = config.load_master(tmp_path / "etc2" / "master.toml")
    assert (settings.master.name, settings.master.address, settings.members) == ("m2", "127.0.0.2", members)
    assert settings.master.data_dir == str(tmp_path / "m2")
    joined = files.load_authority(tmp_path / "m2" / "pki")
    assert joined.key_pem == files.load_authority(tmp_path / "m1" / "pki").key_pem
    identity = files.load_identity(tmp_path / "m2" / "pki")
    assert certificates.read(identity.certificate_pem).name == "system:master:m2"
    assert again.exit_code == 4
    assert "has already joined" in again.stderr
    assert replayed.exit_code != 0
    assert not (tmp_path / "m3").exists()


def test_repeating_a_join_in_the_foreground_starts_the_role_without_the_master(first, tmp_path, monkeypatch):
    daemon = click.Command("master", callback=lambda: click.echo("the role runs"))
    monkeypatch.setattr("orchestr8.cli.hosts.setup.join._load_daemon", lambda *_, **__: daemon)
    monkeypatch.setattr(config, "CONFIG_DIR", tmp_path / "etc2")
    token = next(word for word in first[1].split() if word.startswith("o8."))
    (tmp_path / "token").write_text(token)
    with certificate_service_of(tmp_path / "m1", {"m1": "127.0.0.1:7443", "m2": "127.0.0.2:7443"}) as address:
        words = ["join", address, "--token-file", tmp_path / "token", "--foreground", "--master", "--name", "m2"]
        words += ["--own-address", "127.0.0.2", "--data-dir", tmp_path / "m2"]
        assert "the role runs" in ok(*words).stdout
    assert ok(*words).stdout == "starting master m2, which has already joined\nthe role runs\n"
    rotated = join.master_identity(tmp_path / "rotated", Authorities(ca.create(today())), "m2", ["127.0.0.2"], today())
    files.save_identity(tmp_path / "m2" / "pki", rotated)
    assert "the role runs" in ok(*words).stdout
    assert run(*("m3" if each == "m2" else each for each in words)).exit_code == 4
    (tmp_path / "token").write_text(f"{token.rpartition('.')[0]}.{'0' * 64}")
    assert run(*words).exit_code == 4


def test_joining_a_cluster_with_another_ca_sends_nothing(first, tmp_path):
    _, output = first
    token = next(word for word in output.split() if word.startswith("o8."))
    files.save_authority(tmp_path / "other" / "pki", ca.create(today()))
    with certificate_service_of(tmp_path / "other", {"m1": "127.0.0.1:7443"}) as address:
        result = run(
            *("join", address, token, "--master", "--name", "m2", "--own-address", "127.0.0.2"),
            *("--data-dir", tmp_path / "m2", "--config-dir", tmp_path / "etc2"),
        )
    assert result.exit_code == 5
    assert "Nothing was sent" in result.stderr


def test_truncated_token_is_rejected_before_connecting(tmp_path):
    result = run("join", "127.0.0.1:1", "o8.abc", "--data-dir", tmp_path, "--own-address", "127.0.0.1")
    assert result.exit_code == 1
    assert "check that it was pasted completely" in result.stderr


def test_install_writes_units_for_this_program_and_uninstall_removes_them(tmp_path):
    ok("install", "--unit-dir", tmp_path)
    for unit in ("orchestr8-master.service", "orchestr8-worker.service"):
        text = (tmp_path / unit).read_text()
        assert "ExecStart=" in text
        assert "ExecStart=/usr/local/bin/orchestr8 " not in text
    ok("uninstall", "--unit-dir", tmp_path)
    assert list(tmp_path.glob("*.service")) == []


def test_program_path_is_quoted_in_the_unit_file():
    assert quote_for_unit("/opt/orchestr8/bin/orchestr8") == "/opt/orchestr8/bin/orchestr8"
    assert quote_for_unit('/opt/my "100%" $x\nExecStop=a') == r'"/opt/my \"100%%\" $$x\nExecStop=a"'


def test_unknown_setting_suggests_the_closest_name(tmp_path):
    file = tmp_path / "master.toml"
    file.write_text('[master]\nnme = "m1"\n')
    result = run("master", "--config", file)
    assert result.exit_code == 2
    assert "did you mean name?" in result.stderr


def test_worker_that_has_not_joined_exits_with_a_clear_error(tmp_path):
    code = subprocess.run(
        [sys.executable, "-m", "orchestr8", "worker", "--name", "w1", "--data-dir", str(tmp_path)],
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert code.returncode == 2
    assert "has not joined a cluster" in code.stderr
    assert "Traceback" not in code.stderr


def test_a_setting_without_an_equals_sign_is_a_usage_error(tmp_path):
    result = run("worker", "--set", "worker.max_pods")
    assert result.exit_code == 2
    assert "expected SECTION.KEY=VALUE" in result.stderr
