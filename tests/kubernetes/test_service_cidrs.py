"""Compare which cluster IPs Services can use as a ServiceCIDR is created and deleted."""

from __future__ import annotations

from tests.cluster.api import until
from tests.cluster.manifests import service
from tests.kubernetes.comparison import MERGE, ServerPair, unknown_differences

_RANGES = "/apis/networking.k8s.io/v1/servicecidrs"
_SERVICES = "/api/v1/namespaces/default/services"


async def test_added_service_cidr_accepts_the_same_addresses_as_kubernetes(both: ServerPair) -> None:
    async def compare(method, path, body=None, *media_type):
        theirs, ours = await both.ask(method, path, body, *media_type)
        assert unknown_differences(path, theirs, ours) == []
        return ours.status

    async def create_service_at(address):
        return await compare("POST", _SERVICES, service("in-added-range-too", clusterIP=address))

    def wait_for_status(status):
        """Wait for Kubernetes' allocator, which sees a range change after a short delay."""
        trial = service("trial", clusterIP="198.18.7.3")

        def ask():
            answer = both.kubernetes.ask("POST", _SERVICES, trial)
            both.kubernetes.ask("DELETE", f"{_SERVICES}/trial")
            return answer.status

        until(f"Kubernetes responds with {status}", ask, holds=lambda answered: answered == status)

    metadata = {"name": "added", "finalizers": ["example.com/hold"]}  # neither server has controllers running
    added = {"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": metadata}
    assert await create_service_at("198.18.7.1") == 422
    assert await compare("POST", _RANGES, {**added, "spec": {"cidrs": ["198.18.7.0/29"]}}) == 201
    wait_for_status(201)
    assert await compare("POST", _SERVICES, service("in-added-range", clusterIP="198.18.7.1")) == 201
    assert [await create_service_at(f"198.18.7.{last}") for last in (0, 1, 7, 9)] == [422] * 4

    assert await compare("DELETE", f"{_RANGES}/added") == 200
    wait_for_status(422)
    assert await create_service_at("198.18.7.2") == 422
    assert await compare("PATCH", f"{_RANGES}/added", {"metadata": {"finalizers": None}}, MERGE) == 200
    assert await compare("PATCH", f"{_SERVICES}/in-added-range", {"metadata": {"labels": {"a": "b"}}}, MERGE) == 200
    assert await compare("DELETE", f"{_SERVICES}/in-added-range") == 200
