"""The parts of the promise about planned work that need no reboot. tests/vm/replicated/ has the others.

Both tests differ from a real site. The three masters have their own hosts and no systemd, so `orchestr8 upgrade`
itself does not run, and no proxy is replaced. The site uses plain HTTP, and commits its requests in batches.

Two install tests cover those parts on hosts with systemd. The same clients use HTTPS, and the site has one pod and no
database (`tests/install/visited_site.py`). `test_upgrade.py` runs `orchestr8 upgrade` to a release that replaces every
proxy, and `test_readme.py` runs `drain --reboot` on the worker with the pod and the address.

Without KVM, the VM test sends 5 requests a second and needs an idle machine. At 50, one emulated CPU cannot serve the
requests and start a pod before the hold expires. `O8_REQUESTS_PER_SECOND` changes the rate of the other runs.
"""

from __future__ import annotations

import pytest

from tests.cluster.cluster import Cluster
from tests.support.cluster.planned_work.lab_rounds import do_planned_work, shop_in_lab


@pytest.mark.three_masters
@pytest.mark.usefixtures("ingress_on")
def test_planned_work_fails_and_repeats_no_request(cluster: Cluster) -> None:
    with shop_in_lab(cluster) as shop:
        shop.check(do_planned_work(shop))
