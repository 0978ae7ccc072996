"""Tests that we accept the unusual objects that Kubernetes accepts, with the same warnings and stored values.

By default, every tenth of about 13,000 objects is tested. Set ``O8_ODD_STEP=1`` to test all.
"""

from __future__ import annotations

import os
from itertools import islice

import pytest

from orchestr8.api import kinds
from tests.kubernetes.comparison import ServerPair, collection_path, unknown_differences
from tests.kubernetes.odd_objects import Schemas
from tests.support.api.valid_objects import GOOD
from tests.support.kubernetes.odd_objects import KINDS

STEP = int(os.environ.get("O8_ODD_STEP", "10"))
# Fields that are ignored on create, or that are validated like ``containers``.
ELSEWHERE = (".status", ".managedFields", ".ephemeralContainers", ".initContainers", ".template.spec")
# Fields that kube-apiserver drops because they were removed or are behind a feature gate. We keep and validate them.
DROPPED = (
    *(".stopSignal", "[0].restartPolicy", ".restartPolicyRules", ".hostnameOverride", ".fileKeyRef", ".tolerance"),
    *(".volumes[0].image", ".podCertificate", ".clusterTrustBundle", ".configSource", ".deprecatedTopology"),
    *(".preferredHolder", ".dataSourceRef.namespace"),
)
DROPPED_BY_KIND = {"Lease": (".strategy",), "StatefulSet": (".maxUnavailable",), "ServiceAccount": (".secrets",)}


@pytest.mark.parametrize("name", KINDS)
async def test_objects_that_kubernetes_accepts_are_stored_identically(both: ServerPair, name: str) -> None:
    kind = kinds.by_name(name)
    metadata = (".generation", ".resourceVersion") if name == "ConfigMap" else (".metadata",)
    skip = (*ELSEWHERE, *DROPPED, *DROPPED_BY_KIND.get(name, ()), *metadata)
    valid = {**GOOD[name], "metadata": {"name": GOOD[name]["metadata"]["name"]}}
    variants = Schemas(both.kubernetes, kind.api_version).variants(name, valid, skip)
    differences: dict[str, str] = {}
    for change, obj in (("nothing", valid), *islice(variants, 0, None, STEP)):
        theirs, ours = await both.ask("POST", f"{collection_path(kind)}?dryRun=All", obj)
        assert ours.status < 500, (change, ours.value)
        assert theirs.is_success or obj is not valid, theirs.value
        if theirs.is_success:
            differences = dict.fromkeys(unknown_differences(name, theirs, ours), change) | differences
    assert not differences, "\n".join(f"{line} (changed: {change})" for line, change in differences.items())
