"""``python -m tests.fleet.setup [--quick | --applications NAME,...]``: download the applications' packages."""

import argparse
from concurrent.futures import ThreadPoolExecutor

from bundle.downloads import debian_sources
from tests.fleet.applications import APPLICATIONS, QUICK_APPLICATIONS, choose_applications

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--applications", type=choose_applications, default=APPLICATIONS)
    parser.add_argument("--quick", dest="applications", action="store_const", const=QUICK_APPLICATIONS)
    chosen = parser.parse_args().applications
    debian_sources("bookworm")  # the first call may run `apt-get update`, which fails beside another one
    with ThreadPoolExecutor() as threads:
        list(threads.map(lambda application: application.download(), chosen))
