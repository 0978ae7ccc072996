"""``python -m tests.vm.prepare [PART,...]``: build the images and binaries of the VM tests, which have no network."""

from __future__ import annotations

import platform
import sys

from tests.install import dist
from tests.support.vm.platforms import PLATFORMS
from tests.vm import images, parts, variants


def main(only: str = "") -> None:
    platforms = PLATFORMS | dict.fromkeys(parts.ON_DEBIAN12, PLATFORMS["debian12"])
    needs = {
        (*platforms.get(part, ("trixie", platform.machine())), part if part in parts.VARIANTS else "")
        for part in parts.choose(only)
    }
    for release, architecture, variant in sorted(needs):
        print(f"preparing the image of {release} for {architecture} {variant}", flush=True)
        images.build(release, architecture, getattr(variants, variant.upper()) if variant else None)
        dist.built(architecture)


if __name__ == "__main__":
    main(*sys.argv[1:])
