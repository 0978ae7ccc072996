"""``python -m tests.fleet [STEP ...]``: deploy the fleet, take these steps, and keep it running for a manual trial."""

from __future__ import annotations

import code
import sys

from tests.cluster.lab import Lab
from tests.fleet import steps
from tests.fleet.fleet import HOSTS, open_fleet

_BANNER = """
In another terminal, get root's shell on a host (h1 to h4), or use the cluster from there:
  .venv/bin/python -m tests.cluster.lab enter {id} h1 env PATH={bin}:$PATH KUBECONFIG={kubeconfig} bash
Here, try fleet.write(), fleet.compare() or steps.take(fleet, steps.drain). Ctrl-D takes the lab down."""

chosen = [getattr(steps, name) for name in sys.argv[1:]]
with Lab(HOSTS, registry=True) as lab, open_fleet(lab) as fleet:
    steps.deploy(fleet)
    for step in chosen:
        steps.take(fleet, step)
    banner = _BANNER.format(id=lab.id, bin=f"{sys.prefix}/bin", kubeconfig=fleet.cluster.kubeconfig)
    code.interact(banner, local={"fleet": fleet, "steps": steps})
