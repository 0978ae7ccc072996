"""Packs the standard channel of a Gateway API checkout: ``python -m distribution.gateway_definitions CHECKOUT``."""

from __future__ import annotations

import json
import lzma
import sys
from pathlib import Path

import yaml

from orchestr8.master.ingress.gateway.installation import PACKED


def packed(checkout: Path) -> bytes:
    """Return the definitions as one compressed JSON list, without their empty status fields."""
    documents = [
        {field: value for field, value in document.items() if field != "status"}
        for path in sorted(checkout.glob("config/crd/standard/*.yaml"))
        for document in yaml.safe_load_all(path.read_bytes())
        if document["kind"] == "CustomResourceDefinition"
    ]
    return lzma.compress(json.dumps(documents, separators=(",", ":")).encode())


if __name__ == "__main__":
    PACKED.write_bytes(packed(Path(sys.argv[1])))
