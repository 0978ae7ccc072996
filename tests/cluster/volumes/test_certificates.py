"""Tests of certificates in projected volumes: ClusterTrustBundles and pod certificates."""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509

from orchestr8.pki import ca
from tests.cluster.api import Refused, is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.lab.programs import push_on_busybox, with_libraries
from tests.cluster.manifests import FOR_EVER, container, pod, service
from tests.cluster.space import Object, Space
from tests.cluster.volumes.objects import ended, event_when, inside, mount, output, runs
from tests.support import pod_signer

BUNDLES = "/apis/certificates.k8s.io/v1/clustertrustbundles"
ONE, TWO, MANY, MESH = (f"example.com/{name}" for name in ("one", "two", "many", "mesh"))
MERGE = "application/merge-patch+json"


@pytest.fixture(autouse=True)
def without_bundles(here: Space) -> Iterator[None]:
    yield
    here.api.request("DELETE", f"{BUNDLES}?labelSelector=test%3Dvolumes", timeout_seconds=30)


def add_bundle(here: Space, signer: str, name: str, authority: ca.Authority | None = None, **labels: str) -> str:
    """Add a bundle with one authority, and return its certificate."""
    pem = (authority or ca.create(dt.datetime.now(dt.UTC))).certificate_pem.decode()
    metadata = {"name": f"{signer.replace('/', ':')}:{name}".lstrip(":"), "labels": {"test": "volumes", **labels}}
    here.api.request("POST", BUNDLES, {"metadata": metadata, "spec": {"signerName": signer, "trustBundle": pem}})
    return pem


def projecting(name: str, script: str = FOR_EVER, **sources: list[Object]) -> Object:
    """Return a pod with a projected volume at /NAME for each keyword argument."""
    volumes = [{"name": volume, "projected": {"sources": listed}} for volume, listed in sources.items()]
    main = container(script, volumeMounts=[mount(volume, f"/{volume}") for volume in sources])
    return pod(name, main, volumes=volumes, restartPolicy="Never")


def trusting(path: str = "roots", **fields: Any) -> list[Object]:
    return [{"clusterTrustBundle": {"path": path, **fields}}]


def certificates(text: str) -> list[str]:
    return sorted(re.findall(r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----\n", f"{text}\n"))


@pytest.mark.conformance(
    "Mounting a single ClusterTrustBundle",
    "Mounting multiple ClusterTrustBundle volumes",
    "Mounting multiple ClusterTrustBundles (an empty selector)",
    "Mounting multiple ClusterTrustBundles (signer and selector)",
    "Mounting multiple ClusterTrustBundles (a selector that matches nothing)",
    "Mounting multiple ClusterTrustBundles (no selector)",
)
def test_bundles_are_chosen_by_name_or_by_signer_and_labels(cluster: Cluster, here: Space) -> None:
    alive = [add_bundle(here, ONE, name, alive="true") for name in "ab"]
    dead, plain = add_bundle(here, ONE, "c", alive="false"), add_bundle(here, "", "plain")
    add_bundle(here, TWO, "a", alive="true")
    cases: dict[str, tuple[list[Object], list[str]]] = {
        "named": (trusting(name="plain"), [plain]),
        "missing": (trusting(name="none", optional=True), []),
        "alive": (trusting(signerName=ONE, labelSelector={"matchLabels": {"alive": "true"}}), alive),
        "all": (trusting(signerName=ONE, labelSelector={}), [*alive, dead]),
        "unmatched": (trusting(signerName=ONE, labelSelector={"matchLabels": {"a": "b"}}, optional=True), []),
        "unselected": (trusting(signerName=ONE, optional=True), []),
    }
    here.create(projecting("trusts", FOR_EVER, **{name: sources for name, (sources, _) in cases.items()}))
    runs(here, "trusts")
    shown = inside(
        cluster, here, "trusts", f"for v in {' '.join(cases)}; do stat -L -c =%a: /$v/roots; cat /$v/roots; done"
    )
    assert [certificates(each) for each in shown.split("=644:")[1:]] == [sorted(pems) for _, pems in cases.values()]

    renewed = sorted([*alive, add_bundle(here, ONE, "d", alive="true")])
    until(
        "the running pod has the new bundle",
        lambda: certificates(inside(cluster, here, "trusts", "cat /alive/roots")),
        holds=lambda found: found == renewed,
    )
    ended(here, "trusts")


@pytest.mark.conformance(
    "Failing to mount improperly defined ClusterTrustBundles (no match)",
    "Failing to mount improperly defined ClusterTrustBundles (no such bundle)",
)
def test_a_pod_waits_for_a_bundle_that_is_not_optional(here: Space) -> None:
    add_bundle(here, ONE, "a", alive="true")
    here.create(projecting("unnamed", v=trusting(name="example.com:one:late")))
    here.create(projecting("unmatched", v=trusting(signerName=ONE, labelSelector={"matchLabels": {"alive": "soon"}})))
    for name, words in (("unnamed", "not found"), ("unmatched", "match no clustertrustbundle")):
        event_when(here, name, "FailedMount", words)
        status = here.pod_when(name, "has conditions", lambda each: each["status"].get("containerStatuses"))["status"]
        (ready,) = (each for each in status["conditions"] if each["type"] == "Ready")
        assert (status["phase"], ready["status"], ready["reason"]) == ("Pending", "False", "ContainersNotReady")
        assert ready["message"] == "containers with unready status: [main]"
    add_bundle(here, ONE, "late", alive="soon")
    runs(here, "unnamed")
    runs(here, "unmatched")
    ended(here, "unnamed", "unmatched")


@pytest.mark.conformance("Mounting big number (>100) of ClusterTrustBundle volumes")
def test_many_bundles_mount_as_files_as_volumes_and_as_one_file(cluster: Cluster, here: Space) -> None:
    pems = [add_bundle(here, MANY, str(number)) for number in range(150)]
    apart = {f"v{number}": trusting(f"{number}.pem", name=f"example.com:many:{number}") for number in range(150)}
    files, joined = [each for (each,) in apart.values()], trusting(signerName=MANY, labelSelector={})
    script = "cat /files/*; echo NEXT; cat /v*/*.pem; echo NEXT; cat /joined/roots"
    here.create(projecting("many", script, files=files, joined=joined, **apart))
    parts = "\n".join(output(cluster, here, "many")).split("NEXT")
    assert [certificates(part) for part in parts] == [sorted(pems)] * 3
    ended(here, "many")


def own(path: str = "own", key_type: str = "ECDSAP256", **fields: Any) -> list[Object]:
    return [{"podCertificate": {"signerName": MESH, "keyType": key_type, "credentialBundlePath": path, **fields}}]


def sign_until_live(here: Space, authority: ca.Authority, *names: str) -> None:
    """Sign certificate requests until the pods are running."""

    def sign() -> list[Object]:
        for request in here.objects("PodCertificateRequest"):
            if not request["status"]:
                status = pod_signer.issue(authority, request, dt.datetime.now(dt.UTC))
                path = here.path("PodCertificateRequest", request["metadata"]["name"], "status")
                here.api.request("PATCH", path, {"status": status}, media_type=MERGE)
        return [here.get("Pod", name) for name in names]

    until(
        f"{names} run with their certificates", sign, holds=lambda pods: all(map(is_live, pods)), seconds=60, step=0.1
    )


@pytest.mark.conformance(
    "Projected PodCertificate Default Expiration",
    "Projected PodCertificate Custom Expiration",
    "Projected PodCertificate UserAnnotations",
)
def test_signer_receives_the_requested_key_type_expiry_and_annotations(cluster: Cluster, here: Space) -> None:
    sources = [
        *own("plain"),
        *own("short", "ED25519", maxExpirationSeconds=3600, keyPath="key", certificateChainPath="chain"),
        *own("noted", "ECDSAP384", userAnnotations={pod_signer.PATH_ANNOTATION: "/custom-workload"}),
    ]
    here.create(projecting("asks", v=sources))
    event_when(here, "asks", "FailedMount", f"from {MESH} has not been issued yet")
    sign_until_live(here, ca.create(dt.datetime.now(dt.UTC)), "asks")

    def lifetime_and_uris(file: str) -> tuple[dt.timedelta, list[str]]:
        certificate = x509.load_pem_x509_certificate(inside(cluster, here, "asks", f"cat /v/{file}").encode())
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        life = certificate.not_valid_after_utc - certificate.not_valid_before_utc
        return life, names.get_values_for_type(x509.UniformResourceIdentifier)

    assert lifetime_and_uris("plain") == (dt.timedelta(hours=24), [f"spiffe://test/ns/{here.name}/sa/default"])
    assert lifetime_and_uris("short")[0] == dt.timedelta(hours=1)
    assert lifetime_and_uris("noted")[1] == ["spiffe://test/custom-workload"]
    assert inside(cluster, here, "asks", "cat /v/key /v/chain | cmp - /v/short && head -1 /v/key").endswith(
        "PRIVATE KEY-----"
    )
    ended(here, "asks")
    until("the requests are deleted", lambda: here.objects("PodCertificateRequest"), holds=lambda left: not left)


@pytest.mark.conformance(
    "Projected PodCertificate Expiration Maximum Validation", "Projected PodCertificate Expiration Minimum Validation"
)
def test_expiration_outside_the_bounds_is_rejected(here: Space) -> None:
    for seconds, bound in ((91 * 86_400 + 1, "<= 7862400"), (3_599, ">= 3600")):
        with pytest.raises(Refused, match=f"if provided, maxExpirationSeconds must be {bound}"):
            here.create(projecting("refused", v=own(maxExpirationSeconds=seconds)))


@pytest.mark.conformance("Projected PodCertificate mTLS Connection")
def test_two_pods_authenticate_each_other_with_mtls(cluster: Cluster, here: Space) -> None:
    authority = ca.create(dt.datetime.now(dt.UTC))
    image = push_on_busybox(cluster.lab, "openssl", with_libraries(Path("/usr/bin/openssl")))
    add_bundle(here, MESH, "root", authority)
    identity = "-cert /tls/own -CAfile /tls/roots -verify_return_error"
    for name, script in (
        ("server", f"/usr/bin/openssl s_server -accept 8080 -Verify 1 -www {identity}"),
        ("client", FOR_EVER),
    ):
        wanted = projecting(name, script, tls=[*own(), *trusting(signerName=MESH, labelSelector={})])
        wanted["spec"]["containers"][0]["image"] = image
        here.create(wanted)
    here.create(service("server"))
    sign_until_live(here, authority, "server", "client")
    ask = f"echo 'GET / HTTP/1.0' | timeout 5 /usr/bin/openssl s_client -quiet -connect server:80 {identity} 2>&1"
    until(
        "the server reports the client's identity",
        lambda: inside(cluster, here, "client", ask, check=False),
        holds=lambda page: "Subject: CN=client" in page and f"URI:spiffe://test/ns/{here.name}/sa/default" in page,
    )
    here.delete("Service", "server")
    ended(here, "server", "client")
