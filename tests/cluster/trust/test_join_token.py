"""Tests that a worker's join token gives its holder nothing of a master."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.errors import Forbidden, Unauthenticated
from orchestr8.pki import ca, certificates, join_tokens
from orchestr8.pki.files import TlsIdentity
from tests.cluster.cluster import RPC_PORT, Cluster
from tests.cluster.strangers import Stranger
from tests.cluster.trust.attempts import Caller

pytestmark = pytest.mark.three_masters


@pytest.mark.cannot("join a master")
def test_worker_token_never_yields_the_key_of_the_ca(cluster: Cluster) -> None:
    key, m2 = ca.new_key(), cluster.lab["m2"]
    request = certificates.signing_request(key, certificates.master("m2", [m2.ip]))
    ca_key = Stranger(cluster).authority().key_pem

    def join(token_text: str, role: str, name: str) -> Any:
        token = join_tokens.parse(token_text)
        params = {"token_id": token.id, "secret": token.secret, "role": role, "name": name, "csr_pem": request}
        return Caller(cluster, None).call("node.join", params | {"address": f"{m2.ip}:{RPC_PORT}"})

    for_master, for_worker = (
        cluster.cli("token", "create", "-q", f"--role={role}").strip() for role in ("master", "worker")
    )
    assert join(for_master, "master", "m2")["ca_key_pem"] == ca_key  # a master that rejoins keeps its membership

    for name in ("m2", "m4"):
        with pytest.raises(Unauthenticated, match="not for a master"):
            join(for_worker, "master", name)
    assert sorted(each["name"] for each in cluster.status()["masters"]) == ["m1", "m2", "m3"]

    joined = join(for_worker, "worker", "m2")  # with the name and the certificate request of a master
    assert joined.keys() == {"certificate_pem", "ca_pem", "masters"}
    with pytest.raises(Forbidden):
        identity = TlsIdentity(joined["ca_pem"], joined["certificate_pem"], ca.key_to_pem(key))
        Caller(cluster, identity).call("pki.authorities")
