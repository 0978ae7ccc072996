"""Writes the software bill of materials of a release. Source: CycloneDX 1.6, JSON."""

from __future__ import annotations

import json
import uuid
from collections.abc import Sequence
from typing import Any

from bundle.build_support import sha256
from bundle.bundled import Component
from orchestr8.release.file import Release


def cyclonedx(release: Release, components: Sequence[Component], date: str) -> str:
    version, digest = release.manifest.version, sha256(release.content)
    own = Component("orchestr8", version, f"pkg:generic/orchestr8@{version.replace('+', '%2B')}", "Apache-2.0", digest)
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "serialNumber": uuid.uuid5(uuid.NAMESPACE_URL, f"{own.purl}?checksum=sha256:{digest}").urn,
        "version": 1,
        "metadata": {"timestamp": date, "component": _component(own)},
        "components": [_component(each) for each in sorted(components)],
        "dependencies": [{"ref": own.purl, "dependsOn": sorted(each.purl for each in components)}],
    }
    return json.dumps(document, indent=1) + "\n"


def _component(component: Component) -> dict[str, Any]:
    # Older Python packages name their licence in free text. An SPDX expression has upper-case operators between ids.
    is_spdx = all(word in ("AND", "OR", "WITH") for word in component.license.split()[1::2])
    return {
        "type": "application" if component.name in ("orchestr8", "helm", "kubectl", "restic") else "library",
        "bom-ref": component.purl,
        "name": component.name,
        "version": component.version,
        "purl": component.purl,
        "hashes": [{"alg": "SHA-256", "content": component.sha256}],
        "licenses": [{"expression": component.license} if is_spdx else {"license": {"name": component.license}}],
    }
