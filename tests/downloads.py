"""``python -m tests.downloads GROUP``: download what the tests need and the Makefile cannot fetch by itself."""

from __future__ import annotations

import sys
from concurrent.futures import ThreadPoolExecutor

from tests.cluster.clients import packages
from tests.install import debian, dist, previous_root
from tests.support.sources import bundled_programs

_GROUPS = {
    "programs": (bundled_programs, packages.download_all),
    "install": (dist.built, debian.build_all),
    "previous-root": (previous_root.root,),
}


def main(group: str) -> None:
    with ThreadPoolExecutor() as pool:
        for download in [pool.submit(each) for each in _GROUPS[group]]:
            download.result()


if __name__ == "__main__":
    main(*sys.argv[1:])
