import base64
import os
import socket
import struct

import pytest
import yaml

from orchestr8.client.access import EXTENSION, load, ssl_context
from orchestr8.errors import ConfigError
from orchestr8.pki import ca, certificates, kubeconfig
from tests.support.kubeconfigs import render_kubeconfig
from tests.support.pki.identities import NOW


def write(path, **changes):
    document = {
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u", "namespace": "prod"}}],
        "clusters": [{"name": "k", "cluster": {"server": "https://10.0.0.1:6443"}}],
        "users": [{"name": "u", "user": {"token": "secret"}}],
        **changes,
    }
    path.write_text(yaml.safe_dump(document))
    return path


def test_client_loads_the_kubeconfig_that_a_master_writes(tmp_path):
    authority = ca.create(NOW)
    servers = ["https://10.0.0.1:6443", "https://10.0.0.2:6443"]
    path = tmp_path / "config"
    path.write_text(render_kubeconfig(authority, certificates.admin(), servers, NOW))
    access = load([path])
    assert access.servers == tuple(servers)
    assert access.ca_pem == authority.certificate_pem
    assert certificates.read(access.certificate_pem).name == "kubernetes-admin"
    assert ssl_context(access).check_hostname
    assert EXTENSION == kubeconfig.EXTENSION


def test_the_context_names_cluster_user_and_namespace(tmp_path):
    access = load([write(tmp_path / "config")])
    assert (access.servers, access.namespace, access.token) == (("https://10.0.0.1:6443",), "prod", "secret")
    assert "secret" not in repr(access)


def test_first_file_that_defines_a_name_wins(tmp_path):
    first = write(tmp_path / "a", users=[{"name": "u", "user": {"token": "first"}}], clusters=[])
    second = write(tmp_path / "b")
    access = load([first, tmp_path / "missing", second])
    assert (access.token, access.servers) == ("first", ("https://10.0.0.1:6443",))


def test_paths_are_relative_to_their_file(tmp_path):
    (tmp_path / "pki").mkdir()
    (tmp_path / "pki" / "ca.pem").write_bytes(b"the CA")
    cluster = {"server": "https://10.0.0.1:6443", "certificate-authority": "pki/ca.pem"}
    assert load([write(tmp_path / "config", clusters=[{"name": "k", "cluster": cluster}])]).ca_pem == b"the CA"


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"current-context": ""}, "choose one with --context"),
        ({"contexts": []}, "'c' not found in contexts; available: none"),
        ({"users": [{"name": "other", "user": {}}]}, "'u' not found in users; available: other"),
        ({"clusters": [{"name": "k", "cluster": {"server": "http://10.0.0.1"}}]}, "must be https"),
        ({"users": [{"name": "u", "user": {"auth-provider": {"name": "oidc"}}}]}, "not supported"),
        ({"users": [{"name": "u", "user": {"client-key-data": "%%"}}]}, "client-key"),
        ({"users": [{"name": "u", "user": {"client-key": "nowhere"}}]}, "No such file"),
    ],
)
def test_unusable_kubeconfig_error_gives_the_reason(tmp_path, changes, reason):
    with pytest.raises(ConfigError, match=reason):
        load([write(tmp_path / "config", **changes)])


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_files_are_read_in_any_encoding_and_line_ending(tmp_path, encoding, line_end):
    config = write(tmp_path / "config", users=[{"name": "u", "user": {"tokenFile": "token"}}])
    (tmp_path / "token").write_bytes(f"secret{line_end}".encode(encoding))
    config.write_bytes(config.read_text().replace("\n", line_end).encode(encoding))
    assert load([config]) == load([write(tmp_path / "plain")])


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("a:\n\tb: 1\n", r"config:2: a tab"),
        ("apiVersion:\u00a0v1\n", r"config:1: a non-breaking or other special space"),
        ("", "config:1: this is not a kubeconfig"),
    ],
)
def test_syntax_error_gives_the_file_and_line(tmp_path, text, reason):
    (tmp_path / "config").write_text(text)
    with pytest.raises(ConfigError, match=reason):
        load([tmp_path / "config"])


def test_missing_kubeconfig_error_says_how_to_get_one(tmp_path):
    with pytest.raises(ConfigError, match="orchestr8 kubeconfig"):
        load([tmp_path / "missing"])


def test_invalid_certificate_error_names_the_context(tmp_path):
    junk = base64.b64encode(b"junk").decode()
    user = {"client-certificate-data": junk, "client-key-data": junk}
    access = load([write(tmp_path / "config", users=[{"name": "u", "user": user}])])
    with pytest.raises(ConfigError, match="context c: invalid certificate or key"):
        ssl_context(access)


def test_connection_reset_before_tls_leaks_no_descriptor(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as server:
        client = socket.create_connection(server.getsockname())
        accepted, _ = server.accept()
        accepted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))  # close() then sends a reset
        accepted.close()
    descriptor = client.fileno()
    with pytest.raises(ConnectionResetError):
        ssl_context(load([write(tmp_path / "config")])).wrap_socket(client, server_hostname="localhost")
    assert not os.path.exists(f"/proc/self/fd/{descriptor}")
