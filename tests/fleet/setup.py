"""``python -m tests.fleet.setup``: download the packages of every application."""

from concurrent.futures import ThreadPoolExecutor

from bundle.downloads import debian_sources
from tests.fleet.applications import APPLICATIONS

if __name__ == "__main__":
    debian_sources("bookworm")  # the first call may run `apt-get update`, which fails beside another one
    with ThreadPoolExecutor() as threads:
        list(threads.map(lambda application: application.download(), APPLICATIONS))
