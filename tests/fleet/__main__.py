"""Deploy the fleet, take some steps, and keep it running for a manual trial."""

from __future__ import annotations

import argparse
import code
import sys

from tests.cluster.lab import Lab
from tests.fleet import steps
from tests.fleet.applications import APPLICATIONS, choose_applications
from tests.fleet.fleet import HOSTS, open_fleet

_BANNER = """
In another terminal, get root's shell on a host (h1 to h4), or use the cluster from there:
  .venv/bin/python -m tests.cluster.lab enter {id} h1 env PATH={bin}:$PATH KUBECONFIG={kubeconfig} bash
Here, try fleet.write(), fleet.compare() or steps.take(fleet, steps.drain). Ctrl-D takes the lab down."""

parser = argparse.ArgumentParser("python -m tests.fleet", description=__doc__)
parser.add_argument("--applications", type=choose_applications, default=APPLICATIONS, metavar="NAME,...")
parser.add_argument("steps", nargs="*", metavar="STEP")
options = parser.parse_args()
chosen = [getattr(steps, name) for name in options.steps]
with Lab(HOSTS, registry=True) as lab, open_fleet(lab, options.applications) as fleet:
    steps.deploy(fleet)
    for step in chosen:
        steps.take(fleet, step)
    banner = _BANNER.format(id=lab.id, bin=f"{sys.prefix}/bin", kubeconfig=fleet.cluster.kubeconfig)
    code.interact(banner, local={"fleet": fleet, "steps": steps})
