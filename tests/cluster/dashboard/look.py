"""Save screenshots of pages in .tmp/screenshots, and print errors and axe-core violations. Does not need root.

python -m tests.cluster.dashboard.look -f objects.yaml --as member problems workloads/shop/deployment/web
"""

from __future__ import annotations

import argparse
import re

from tests.cluster.dashboard.browser import SCREENSHOTS, Tab, chromium, new_profile
from tests.cluster.dashboard.lone_master import lone_master
from tests.cluster.dashboard.people import KUBECONFIG_OPTIONS, login_link


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pages", nargs="+")
    parser.add_argument("-f", dest="files", action="append", default=[], help="objects to apply first")
    parser.add_argument("--as", dest="who", choices=KUBECONFIG_OPTIONS, default="admin")
    options = parser.parse_args()
    with lone_master() as master, chromium() as browser:
        for file in options.files:
            master.cli("apply", "-f", file)
        tab = Tab(new_profile(browser), login_link(master.api(options.who), master.server))
        try:
            tab.wait_drawn()
            for page in options.pages:
                tab.go(page)
                tab.screenshot(name := re.sub(r"\W+", "-", page))
                print(SCREENSHOTS / f"{name}.png", *tab.accessibility_faults(), sep="\n  ")
        finally:
            print(*tab.errors, sep="\n")


if __name__ == "__main__":
    main()
