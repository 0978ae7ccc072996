"""Tests of `orchestr8 auth oidc` and `auth explain` against a real master and an HTTPS issuer."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from click.testing import CliRunner

from orchestr8.cli.main import main
from tests.cluster.api import until
from tests.cluster.dashboard.lone_master import lone_master
from tests.support.oidc_issuer import CA_PEM, DISCOVERY, review_self, serving_issuer, web_key, write_configuration
from tests.support.ports import free_port


@pytest.fixture(scope="module")
def master():
    with lone_master() as running:
        yield running


@pytest.fixture
def run(master, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def run(line, stdin=None, *, fails=False):
        result = CliRunner().invoke(main, line.split(), input=stdin, env=master.environment, catch_exceptions=False)
        assert fails is None or bool(result.exit_code) == fails, result.output
        return result.output

    return run


@pytest.fixture
def issuer(run):
    Path("ca.pem").write_text(f"\ufeff# Zürich\n{CA_PEM}", newline="\r\n")
    with serving_issuer() as serving:
        run(f"auth oidc set {serving.url} --client-id o8 --admin-group ops --ca-file ca.pem")
        yield serving
        run("auth oidc unset")


def kubeconfig_option(master, token):
    config = yaml.safe_load((master.directory / "admin").read_text())
    config["users"][0]["user"] = {"token": token}
    Path("user").write_text(yaml.safe_dump(config))
    return "--kubeconfig=user"


def test_set_update_and_unset(master, run, issuer):
    def is_admin(**claims):
        return "yes" in run(f"auth can-i * * {kubeconfig_option(master, issuer.token(**claims))}", fails=None).split()

    assert is_admin() and not is_admin(groups=["dev"])
    assert f"{issuer.url} o8 email groups ops yes" in " ".join(run("auth oidc show").split())
    assert "lock you out" in run(f"auth oidc unset {kubeconfig_option(master, issuer.token())}", fails=True)
    run(f"auth oidc set {issuer.url} --groups-prefix id: --client-secret-file -", "hunter2\r\n")
    assert is_admin() and "id:ops" in review_self(master.server, issuer.token())["groups"]
    assert "hunter2" not in run("get clustersettings -o yaml") and "orchestr8-oidc" in run("get secrets -A")
    run(f"auth oidc set {issuer.url} --admin-group dev --client-id new")
    assert is_admin(aud="new", groups="dev") and not is_admin(aud="new") and not is_admin(groups="dev")
    assert "is still accepted" in run(f"auth oidc set {issuer.url}/second --client-id o8 --ca-file ca.pem")
    run(f"auth oidc unset {issuer.url}")
    assert "is not configured" in review_self(master.server, issuer.token(aud="new"))
    assert review_self(master.server, issuer.token("/second"))["username"] == "jo@example.org"
    assert "orchestr8-oidc" not in run("get secrets,clusterrolebindings -A")


def test_bad_settings_change_nothing(run, issuer):
    before = run("get clustersettings,clusterrolebindings -o yaml")
    write_configuration(Path("typo"), [issuer.entry(claimValidationRule=[{"claim": "hd"}])])
    write_configuration(Path("cel"), [issuer.entry(userValidationRules=[{"expression": "user.name == ''"}])])
    write_configuration(Path("shape"), [{"issuer": "text"}, None])
    issuer.canned["GET", "/plain"] = 200, {"issuer": issuer.url, "jwks_uri": "http://127.0.0.1/keys"}
    for arguments, message in {
        f"{issuer.url}/ --client-id o8 --ca-file ca.pem --admin-group all": "must match exactly",
        f"{issuer.url}/a --client-id o8": "--ca-file",
        f"{issuer.url}/a": "--client-id is required",
        f"{issuer.url} --ca-file {__file__}": "certificateAuthority",
        f"{issuer.url} --discovery-url {issuer.url}/plain": "not an HTTPS URL",
        f"{issuer.url} --discovery-url https://dex.default.svc/a": 'service "dex" not found',
        f"{issuer.url} --admin-group system:authenticated": "must not begin with system:",
        f"{issuer.url} --username-prefix system:": "are reserved",
        f"{issuer.url} --required-claim hd": "CLAIM=VALUE",
        f"https://127.0.0.1:{free_port()} --client-id o8": "--skip-check",
        "http://127.0.0.1 --client-id o8": "must be https://",
        "-f typo": "claimValidationRule",
        "-f cel": "userValidationRules[0].expression",
        "-f shape": "issuer",
        "-f ca.pem": "kind: AuthenticationConfiguration",
        "-f cel --client-id o8": "or only -f FILE",
    }.items():
        assert message in run(f"auth oidc set {arguments}", fails=True)
    assert run("get clustersettings,clusterrolebindings -o yaml") == before


def test_file_round_trips_and_options_keep_its_rules(master, run, issuer):
    entry = issuer.entry(claimValidationRules=[{"expression": "claims.sub == '42'", "message": "wrong subject"}])
    run(f"auth oidc set -f {write_configuration(Path('file'), [entry])}")
    run("auth oidc set -f -", run("auth oidc show -o yaml"))
    assert json.loads(run("auth oidc show -o json"))["jwt"] == [entry]
    run(f"auth oidc set {issuer.url} --required-claim hd=a")
    assert "jo@example.org" in run("auth explain", f"{issuer.token(hd='a')}\r\n")
    token = issuer.token(hd="a", sub="7")
    assert "claimValidationRules[1]: wrong subject" in run("auth explain", token, fails=True)
    assert token not in run(f"auth explain {token}", fails=True)
    for file in filter(Path.is_file, master.directory.rglob("*")):
        assert token.rpartition(".")[2].encode() not in file.read_bytes(), file


@pytest.mark.parametrize("protocol", [{}, {"DISABLE_HTTP2": "1"}], ids=["http2", "http1"])
def test_first_post_of_kubectl_after_a_key_rotation_succeeds(master, issuer, protocol):
    assert review_self(master.server, issuer.token())["username"]
    issuer.keys = [web_key("second")]
    option = kubeconfig_option(master, issuer.token(key="second"))
    command = [Path(sys.executable).with_name("kubectl"), option, "auth", "whoami"]
    result = subprocess.run(command, env=master.environment | protocol, capture_output=True, text=True, check=False)
    assert "jo@example.org" in result.stdout, result.stderr


def test_discovery_follows_a_limited_number_of_redirects(run, issuer):
    issuer.canned["GET", "/old"], issuer.always["Location"] = (302, b""), DISCOVERY
    run(f"auth oidc set {issuer.url} --discovery-url {issuer.url}/old")
    issuer.always["Location"] = "/old"
    assert "redirects too often" in run(f"auth oidc set {issuer.url}", fails=True)


def test_revoke_rejects_existing_tokens(master, run, issuer):
    token = issuer.token(email="ann@example.org")
    assert review_self(master.server, token)["username"]
    assert "disable the user at the provider" in run("certificate revoke ann@example.org")
    assert "was revoked" in review_self(master.server, token)


def test_source_loses_the_groups_that_its_owner_has_lost(master, run, issuer):
    def error():
        run("source sync sso", fails=True)
        return json.loads(run("source list -o json"))["items"][0]["status"]["error"]

    as_admin = kubeconfig_option(master, issuer.token(email="kim@example.org"))
    run(f"source add http://127.0.0.1:{free_port()}/sso.git {as_admin}", fails=True)
    assert error().startswith("git: ")
    assert review_self(master.server, issuer.token(email="kim@example.org", groups=[]))["username"]
    until("the source has lost its group", error, holds=lambda text: "may no longer sync it" in text)
    run("source remove sso")


def test_doctor_reports_a_provider_that_is_down_while_tokens_keep_working(master, run, issuer):
    def reasons():
        (host,) = json.loads(run("doctor --all --json", fails=None))["hosts"]
        (check,) = (each for each in host["checks"] if each["name"] == "single sign-on")
        return [each["reason"] for each in check["problems"]]

    assert review_self(master.server, issuer.token())["username"] and reasons() == []
    issuer.is_down = True
    patch = '{"spec":{"authentication":{"login":{"clientSecret":{"name":"a"}}}}}'
    run(f"patch clustersettings cluster --type merge -p {patch}")
    assert reasons() == ["IssuerUnavailable", "ClientSecretMissing"]
    assert review_self(master.server, issuer.token(email="new"))["username"] == "new"
    run(f"auth oidc set {issuer.url} --client-secret-file - --skip-check", "hunter2")
    issuer.is_down = False
    assert reasons() == []
