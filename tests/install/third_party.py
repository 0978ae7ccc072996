"""List the third-party components and files of a release: ``python -m tests.install.third_party DOWNLOADS``."""

from __future__ import annotations

import sys
from pathlib import Path

from bundle import bundled, downloads
from bundle.build_support import SOURCE, Cache, sha256
from orchestr8.release.manifest import own_architecture


def main(downloaded: Path) -> None:
    cache, architecture = Cache(downloaded, SOURCE / ".tmp/dist/results"), own_architecture()
    debian = downloads.debian_packages(cache, "bookworm", architecture, list(bundled.DEBIAN_PACKAGES))
    bundles = [
        bundled.interpreter(debian),
        *map(bundled.python_package, downloads.python_packages(cache, architecture)),
    ]
    for program in downloads.programs_for(architecture):
        bundles.append(bundled.program(program, downloads.program_package(cache, program, architecture)))
    for bundle in bundles:
        print(*bundle.components, sep="\n")
        for name, entry in sorted(bundle.files.items()):
            print(name, entry.executable, sha256(entry.content))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
