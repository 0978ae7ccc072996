import datetime as dt

import pytest

from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.meta import ObjectMeta
from tests.support.apiserver.local_api import EPOCH_SECONDS, Api

PATH = "/api/v1/namespaces/default/serviceaccounts/web/token"
REVIEWS = "/apis/authentication.k8s.io/v1/tokenreviews"


@pytest.fixture
async def api() -> Api:
    api = Api()
    api.store.put(ServiceAccount(metadata=ObjectMeta(name="web", namespace="default", uid="uid-web")))
    return api


@pytest.mark.conformance("ServiceAccount, create and review token")
async def test_token_can_be_requested_and_reviewed(api, mock_clock):
    status = (await api.request("POST", PATH, {"spec": {"audiences": ["vault"], "expirationSeconds": 1200}}))["status"]
    ends = dt.datetime.fromisoformat(status["expirationTimestamp"]).timestamp()
    assert 1190 < ends - EPOCH_SECONDS < 1210
    review = {"spec": {"token": status["token"], "audiences": ["vault", "other"]}}
    review_status = (await api.request("POST", REVIEWS, review))["status"]
    assert review_status["authenticated"] and review_status["audiences"] == ["vault"]
    assert review_status["user"]["username"] == "system:serviceaccount:default:web"
    assert "system:authenticated" in review_status["user"]["groups"]
    review_status = (await api.request("POST", REVIEWS, {"spec": {"token": status["token"]}}))["status"]
    assert not review_status.get("authenticated") and "is for vault" in review_status["error"]


async def test_token_request_for_a_missing_account_gets_404(api):
    assert (await api.call("POST", PATH.replace("web", "none"), {})).status == 404


@pytest.mark.conformance("OIDC Discovery (ServiceAccountIssuerDiscovery)")
async def test_oidc_discovery_publishes_the_signing_key(api):
    configuration = await api.request("GET", "/.well-known/openid-configuration")
    assert configuration["jwks_uri"].startswith(configuration["issuer"])
    (key,) = (await api.request("GET", "/openid/v1/jwks"))["keys"]
    assert (key["kty"], key["crv"], key["alg"]) == ("EC", "P-256", "ES256")
