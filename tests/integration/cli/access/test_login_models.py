"""Tests of `login`, refreshes and kubectl with a real master and models of providers that differ from the usual."""

import json
from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlencode

import pytest

from tests.cluster.dashboard.lone_master import lone_master
from tests.support.identity_provider import models
from tests.support.identity_provider.laptop import KUBECTL, Laptop, printed_login_arguments
from tests.support.oidc_issuer import CA_PEM
from tests.support.ports import free_port

# Release 961f5a10 reads and writes a saved login with exactly these keys.
SAVED_KEYS = {"servers", "certificate_authority", "issuer", "id_token", "refresh_token", "refresh_at", "expires_at"}


@pytest.fixture(scope="module")
def master():
    with lone_master() as started:
        (started.directory / "provider.crt").write_text(CA_PEM)
        (started.directory / "secret").write_text(models.CLIENT_SECRET)
        yield started


def configure(master, model):
    """Make the model the cluster's provider, and return the arguments of the login command."""
    files = f"--ca-file={master.directory}/provider.crt", f"--client-secret-file={master.directory}/secret"
    output = master.cli("auth", "oidc", "set", model.url, "--client-id=o8", "--admin-group=ops", *files)
    return printed_login_arguments(output)


def log_in(laptop, model, arguments, code=0):
    port = free_port()
    with (
        laptop.logging_in(*arguments, f"--port={port}", code=code) as url,
        closing(HTTPConnection("127.0.0.1", port, timeout=60)) as browser,
    ):
        browser.request("GET", f"/?{urlencode(model.approve(url))}")
        assert browser.getresponse().status == 200
    return " ".join(laptop.login_output.split())


@pytest.mark.parametrize("kind", [models.GoogleModel, models.OktaModel, models.AutheliaModel])
def test_user_keeps_the_groups_after_a_refresh(master, kind, tmp_path):
    laptop, model = Laptop(tmp_path), kind()
    model.token_seconds = 3_600
    with models.serving_model(model):
        output = log_in(laptop, model, configure(master, model))
        assert "(groups: ops)" in output and "warning" not in output
        assert json.loads(laptop.token_file.read_text()).keys() == SAVED_KEYS
        laptop.expire_token()
        assert "shop" in laptop.run("get", "namespaces")
        laptop.expire_token()
        assert "shop" in laptop.run("get", "--raw=/api/v1/namespaces", program=KUBECTL)
    assert [each["grant_type"] for each in model.token_requests] == ["authorization_code", *["refresh_token"] * 2]


def test_login_prints_the_settings_to_change(master, tmp_path):
    laptop, model = Laptop(tmp_path), models.GitLabModel()
    model.token_seconds, model.issues_refresh_token = 3_600, lambda _request: False
    with models.serving_model(model):
        output = log_in(laptop, model, arguments := configure(master, model))
        assert "--groups-claim groups_direct" in output and "allow the refresh token grant" in output
        assert "expires in 60 min" in output
        model.scopes = ("openid",)
        assert "(invalid_scope); an administrator must allow the scopes" in log_in(laptop, model, arguments, code=5)
