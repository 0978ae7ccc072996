import base64
import datetime as dt
import random
import ssl

import pytest
import yaml
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from orchestr8.errors import BadRequest, CorruptState, Unauthenticated
from orchestr8.pki import bearer_tokens, ca, certificates, kubeconfig, tls_contexts
from orchestr8.pki.authorities import Authorities
from orchestr8.pki.files import load_authority, load_identity, save_authority, save_identity, write_private
from orchestr8.pki.join import due_at, is_out_of_date, master_identity
from tests.support.kubeconfigs import render_kubeconfig
from tests.support.pki.identities import NOW, identity

AUTHORITY = ca.create(NOW)
DAY = dt.timedelta(days=1)


def test_ca_is_valid_for_ten_years_and_backdated_an_hour():
    certificate = AUTHORITY.certificate
    assert certificate.not_valid_before_utc == NOW - dt.timedelta(hours=1)
    assert certificate.not_valid_after_utc - NOW >= 3652 * DAY


def test_private_keys_are_not_in_repr():
    assert "PRIVATE" not in repr(AUTHORITY) + repr(identity(AUTHORITY, certificates.node("w1"), NOW))


@pytest.mark.parametrize(
    ("subject", "name", "organisation", "days"),
    [
        (certificates.master("m1", ["10.0.0.1"]), "system:master:m1", "system:masters-internal", 90),
        (certificates.node("w1"), "system:node:w1", "system:nodes", 90),
        (certificates.admin(), "kubernetes-admin", "system:masters", 365),
        (certificates.viewer("jo"), "jo", "orchestr8:viewers", 365),
    ],
)
def test_each_identity_has_its_name_role_and_lifetime(subject, name, organisation, days):
    known = certificates.read(identity(AUTHORITY, subject, NOW).certificate_pem)
    assert (known.name, known.organisation) == (name, organisation)
    assert known.not_before == NOW - dt.timedelta(hours=1)
    assert known.not_after == NOW + days * DAY


def test_a_leaf_never_outlives_its_ca():
    late = NOW + 3650 * DAY
    known = certificates.read(identity(AUTHORITY, certificates.node("w1"), late).certificate_pem)
    assert known.not_after == AUTHORITY.certificate.not_valid_after_utc


def test_master_certificate_covers_its_addresses_names_and_localhost():
    known = certificates.read(
        identity(AUTHORITY, certificates.master("m1", ["10.0.0.1", "m1.lan", "fd00::1"]), NOW).certificate_pem
    )
    assert set(known.addresses) == {"10.0.0.1", "m1.lan", "fd00::1", "127.0.0.1", "::1", "localhost"}


def test_signing_request_has_its_key_and_addresses():
    key = ca.new_key()
    request = certificates.read_request(certificates.signing_request(key, certificates.master("m2", ["10.0.0.2"])))
    assert request.public_key == key.public_key()
    assert "10.0.0.2" in request.addresses


@given(st.binary(max_size=200))
def test_arbitrary_bytes_as_a_signing_request_raise_bad_request(data):
    with pytest.raises(BadRequest):
        certificates.read_request(data)


@settings(max_examples=50)
@given(st.integers(0, 10_000), st.integers(0, 255))
def test_corrupted_request_is_rejected_or_keeps_its_key(position, value):
    pem = bytearray(REQUEST)
    pem[position % len(pem)] = value
    try:
        request = certificates.read_request(bytes(pem))
    except BadRequest:
        return
    assert request.public_key == REQUEST_KEY.public_key()


REQUEST_KEY = ca.new_key()
REQUEST = certificates.signing_request(REQUEST_KEY, certificates.node("w1"))


def test_certificate_of_another_ca_fails_the_issuer_check():
    other = identity(ca.create(NOW), certificates.node("w1"), NOW)
    assert not ca.is_issued_by(AUTHORITY.certificate, ca.certificate_from_pem(other.certificate_pem))


def test_ca_with_a_mismatched_key_fails_to_load():
    with pytest.raises(CorruptState, match="does not match"):
        ca.load(AUTHORITY.certificate_pem, ca.create(NOW).key_pem)


def test_saved_credentials_round_trip_and_keys_are_private(tmp_path):
    kept = identity(AUTHORITY, certificates.node("w1"), NOW)
    assert load_authority(tmp_path) is None
    assert load_identity(tmp_path) is None
    save_authority(tmp_path, AUTHORITY)
    save_identity(tmp_path, kept)
    assert load_identity(tmp_path) == kept
    assert load_authority(tmp_path).key_pem == AUTHORITY.key_pem
    assert {path.name: path.stat().st_mode & 0o777 for path in tmp_path.iterdir()} == {
        "ca.key": 0o600,
        "tls.key": 0o600,
        "ca.crt": 0o644,
        "tls.crt": 0o644,
    }


def test_master_keeps_its_identity_until_renewal_is_due(tmp_path):
    first = master_identity(tmp_path, Authorities(AUTHORITY), "m1", ["10.0.0.1"], NOW)
    assert master_identity(tmp_path, Authorities(AUTHORITY), "m1", ["10.0.0.1"], NOW + 50 * DAY) == first
    assert master_identity(tmp_path, Authorities(AUTHORITY), "m1", ["10.0.0.1"], NOW + 61 * DAY) != first


@pytest.mark.parametrize("days", [100, 1000], ids=lambda d: f"off for {d} days")
def test_master_replaces_an_identity_that_expired_while_it_was_down(tmp_path, days):
    old = master_identity(tmp_path, Authorities(AUTHORITY), "m1", ["10.0.0.1"], NOW)
    later = NOW + days * DAY
    assert is_out_of_date(old, later)
    assert not is_out_of_date(master_identity(tmp_path, Authorities(AUTHORITY), "m1", ["10.0.0.1"], later), later)


def test_master_replaces_a_partially_written_identity(tmp_path):
    """The key is written first, so a power cut can leave it with the previous certificate."""
    master_identity(tmp_path, Authorities(AUTHORITY), "m1", ["10.0.0.1"], NOW)
    write_private(tmp_path / "tls.key", ca.key_to_pem(ca.new_key()))
    tls_contexts.rpc_server(master_identity(tmp_path, Authorities(AUTHORITY), "m1", ["10.0.0.1"], NOW))


def test_a_master_with_another_address_gets_another_certificate(tmp_path):
    master_identity(tmp_path, Authorities(AUTHORITY), "m1", ["10.0.0.1"], NOW)
    moved = master_identity(tmp_path, Authorities(AUTHORITY), "m1", ["10.0.0.99"], NOW)
    assert "10.0.0.99" in certificates.read(moved.certificate_pem).addresses


def test_renewal_is_due_at_two_thirds_of_the_lifetime_with_jitter():
    kept = identity(AUTHORITY, certificates.node("w1"), NOW)
    due = [due_at(kept, random.Random(seed)) - NOW for seed in range(200)]
    assert 59 * DAY < min(due) < 61 * DAY
    assert 64 * DAY < max(due) < 66 * DAY


def test_tls_contexts_set_minimum_versions_and_verification():
    kept = identity(AUTHORITY, certificates.master("m1", []), NOW)
    server, api = tls_contexts.rpc_server(kept), tls_contexts.api_server(kept)
    assert server.minimum_version == ssl.TLSVersion.TLSv1_3
    assert api.minimum_version == ssl.TLSVersion.TLSv1_2
    assert server.verify_mode == api.verify_mode == ssl.CERT_OPTIONAL
    assert tls_contexts.rpc_client(kept.ca_pem, kept).check_hostname


# -- bearer tokens ------------------------------------------------------------------------------------------

TRUSTED = (AUTHORITY.certificate,)
WHO = bearer_tokens.BearerToken("jo", ("orchestr8:viewers",))


def test_bearer_token_identifies_its_user_until_it_expires():
    text = bearer_tokens.sign(AUTHORITY, WHO, NOW, DAY)
    assert bearer_tokens.verify(TRUSTED, text, NOW + DAY / 2) == WHO
    with pytest.raises(Unauthenticated, match="has expired"):
        bearer_tokens.verify(TRUSTED, text, NOW + DAY)


def test_bearer_token_of_another_cluster_is_rejected():
    other = ca.create(NOW)
    text = bearer_tokens.sign(other, WHO, NOW, DAY)
    assert bearer_tokens.verify((other.certificate,), text, NOW) == WHO  # cached for its own cluster only
    with pytest.raises(Unauthenticated):
        bearer_tokens.verify(TRUSTED, text, NOW)


def test_service_account_token_has_the_kubernetes_claims():
    account = bearer_tokens.ServiceAccountToken(
        "prod", bearer_tokens.TokenObject("web", "uid-web"), pod=bearer_tokens.TokenObject("web-1", "uid-pod")
    )
    who = bearer_tokens.service_account(account, ("vault",), "id-1")
    text = bearer_tokens.sign(AUTHORITY, who, NOW, DAY)
    assert bearer_tokens.verify(TRUSTED, text, NOW) == who
    at = int(NOW.timestamp())
    assert bearer_tokens.read_claims(AUTHORITY.certificate, text, dict) == {
        "iss": bearer_tokens.ISSUER,
        "sub": "system:serviceaccount:prod:web",
        "aud": ["vault"],
        "iat": at,
        "nbf": at,
        "exp": at + 86_400,
        "jti": "id-1",
        "kubernetes.io": {
            "namespace": "prod",
            "serviceaccount": {"name": "web", "uid": "uid-web"},
            "pod": {"name": "web-1", "uid": "uid-pod"},
        },
    }


TOKEN = bearer_tokens.sign(AUTHORITY, WHO, NOW, DAY)


@given(st.text(max_size=100) | st.tuples(st.text(max_size=9), st.text(max_size=9), st.text(max_size=99)).map(".".join))
def test_arbitrary_text_is_rejected_as_a_bearer_token(text):
    with pytest.raises(Unauthenticated):
        bearer_tokens.verify(TRUSTED, text, NOW)


@settings(max_examples=100)
@given(st.integers(0, TOKEN.rindex(".") - 1), st.sampled_from("AZaz09-_.= "))
def test_bearer_token_with_a_modified_claim_is_rejected(position, character):
    changed = TOKEN[:position] + character + TOKEN[position + 1 :]
    assume(changed != TOKEN)
    with pytest.raises(Unauthenticated):
        bearer_tokens.verify(TRUSTED, changed, NOW)


def test_token_with_algorithm_none_is_rejected():
    _, body, signature = TOKEN.split(".")
    head = base64.urlsafe_b64encode(b'{"alg":"none","typ":"JWT"}').rstrip(b"=").decode()
    for text in (f"{head}.{body}.", f"{head}.{body}.{signature}"):
        with pytest.raises(Unauthenticated):
            bearer_tokens.verify(TRUSTED, text, NOW)


def test_kubeconfig_lists_every_master_and_has_the_admin_certificate():
    servers = ["https://10.0.0.1:6443", "https://10.0.0.2:6443"]
    document = yaml.safe_load(render_kubeconfig(AUTHORITY, certificates.admin(), servers, NOW))
    cluster = document["clusters"][0]["cluster"]
    assert cluster["server"] == servers[0]
    assert cluster["extensions"] == [{"name": kubeconfig.EXTENSION, "extension": {"servers": servers}}]
    certificate_pem = base64.b64decode(document["users"][0]["user"]["client-certificate-data"])
    assert certificates.read(certificate_pem).name == "kubernetes-admin"
