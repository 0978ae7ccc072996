"""Packs the CRDs of an upstream checkout: ``python -m bundle.definitions gateway|snapshots CHECKOUT``."""

from __future__ import annotations

import json
import lzma
import sys
from pathlib import Path

import yaml

from orchestr8.master.ingress.gateway import installation as gateway
from orchestr8.master.storage.snapshots import installation as snapshots

_BUNDLES = {
    "gateway": (gateway.PACKED, "config/crd/standard/*.yaml"),
    "snapshots": (snapshots.PACKED, "client/config/crd/snapshot.storage.k8s.io_*.yaml"),
}


def packed(checkout: Path, pattern: str) -> bytes:
    """Return the definitions as one compressed JSON list, without their empty status fields."""
    documents = [
        {field: value for field, value in document.items() if field != "status"}
        for path in sorted(checkout.glob(pattern))
        for document in yaml.safe_load_all(path.read_bytes())
        if document["kind"] == "CustomResourceDefinition"
    ]
    return lzma.compress(json.dumps(documents, separators=(",", ":")).encode())


if __name__ == "__main__":
    destination, sources = _BUNDLES[sys.argv[1]]
    destination.write_bytes(packed(Path(sys.argv[2]), sources))
