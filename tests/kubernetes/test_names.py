"""Tests that we accept the object names that Kubernetes accepts, with the same warnings."""

from __future__ import annotations

from orchestr8.api import kinds
from tests.kubernetes.comparison import ServerPair, collection_path, unknown_differences
from tests.support.apiserver.every_kind import example
from tests.support.kubernetes.odd_objects import KINDS

NAMES = ("system:Node_a b", "a.b", "1a", "a" * 64, f"a.{'b' * 62}", "a" * 254)


async def test_every_kind_accepts_the_names_that_kubernetes_accepts(both: ServerPair) -> None:
    differences = []
    for kind in (*KINDS, "CertificateSigningRequest"):
        path = f"{collection_path(kinds.by_name(kind))}?dryRun=All"
        for name in NAMES:
            theirs, ours = await both.ask("POST", path, {**example(kind), "metadata": {"name": name}})
            if theirs.is_success:
                differences += unknown_differences(kind, theirs, ours)
    assert not differences, "\n".join(differences)
