import base64
import json

import pytest

from orchestr8.cli.access.login.server_trust import establish_trust, fingerprint_of
from orchestr8.cli.output.failures import Failure
from orchestr8.errors import NotFound
from orchestr8.pki import ca
from tests.support.cli import api_server

SERVER_CA, OTHER_CA = api_server.AUTHORITY.certificate_pem, ca.create(api_server.NOW).certificate_pem


def serving(status, body):
    api = api_server.ApiServer()
    api.canned["GET", "/ui/sso"] = status, body
    return api_server.serving(api)


@pytest.fixture
def server():
    with serving(200, {"enabled": True, "certificateAuthority": (SERVER_CA + OTHER_CA).decode()}) as url:
        yield url


def test_bundle_is_trusted_only_if_the_pinned_ca_signed_the_server(server):
    assert establish_trust(server, fingerprint_of(SERVER_CA), []).ca_pem == SERVER_CA + OTHER_CA
    with pytest.raises(Failure, match="cannot verify the certificate"):
        establish_trust(server, fingerprint_of(OTHER_CA), [])


def test_changed_ca_needs_a_fingerprint(server, tmp_path):
    cluster = {"server": server, "certificate-authority-data": base64.b64encode(OTHER_CA).decode()}
    document = {
        "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}],
        "clusters": [{"name": "k", "cluster": cluster}],
        "users": [{"name": "u"}],
    }
    (path := tmp_path / "config").write_text(json.dumps(document))
    with pytest.raises(Failure, match="differs from the one in your kubeconfig"):
        establish_trust(server, None, [path])
    assert SERVER_CA in establish_trust(server, fingerprint_of(SERVER_CA), [path]).ca_pem


@pytest.mark.parametrize(("status", "body"), [(404, b""), (401, b""), (200, b"<html>"), (200, b"[]")])
def test_another_kind_of_server_gets_a_clear_error(status, body):
    with serving(status, body) as server, pytest.raises(NotFound, match="does not support single sign-on"):
        establish_trust(server, fingerprint_of(SERVER_CA), [])
