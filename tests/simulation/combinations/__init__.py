"""A search for actions that fail together.

A seed generates a *scenario*: about six overlapping actions, such as deploys, pushes, edits of an Application, moves,
drains, previews, sleep, ways back and cancellations. A quarter of the scenarios also kill the leader, cut a worker's
power or restore a lost host, and a tenth have a load balancer's delays.

Meanwhile, a client writes to three sites in one namespace. The shop and the wiki share a database, and the blog
(`blog=yes`) has its own. The shop and the blog also have volumes. About a third of the shops and wikis are Compose
projects with a worker, which migrate with a Job (`shop=job`) or a release command (`shop=command`).

    make simulate LEVEL=combinations SEEDS=200                              # about 5 CPU seconds for each seed
    .venv/bin/python -m tests.simulation.combinations 17 --shrink           # shorten a failing seed
    .venv/bin/python -m tests.simulation.combinations 'seed=1 copy=15 shop=job; 0s move shop; 3w deploy shop crash'

In the last scenario, a copy takes 15 s, and the deploy starts after operations have written to the store three times.
Seeds with the same `setup=` share the cluster's setup, and the search forks after it. Add each shrunk failure to
`test_regressions.py`. Every feature adds its actions, as in `actions.py` and `rewinds.py`.

Each run checks these properties:

1. Every acknowledged write is in the database and the volume exactly once. A restore or a rollback with data may
   discard only earlier writes that its backup lacks, or that came after the time that it states.
2. No request fails, and no release command loses its database, except in the cases below.
3. Every reported success is true. At the end, `status` has a failure if and only if a site does not answer, and
   `get apps` calls exactly the answering sites healthy. At any time, no site is Healthy after 90 s of failures, or Down
   after 30 s without one.
4. Every command ends, and every site answers. No operation, lock, hold, cordon, stopped workload or unready pod
   remains.
5. A version that the owner has rolled back does not return with a change of an option.
6. An action on one application changes nothing of another: its objects, processes, data, restore points or requests.
   A shared database goes back only if it is included, and a preview or rehearsal copies only its application.

Requests may fail for these reasons, until the first response after the stated end:

- A killed leader or a power cut. Sites: all. End: the host is back, and the running operations have ended.
- A version that crashes, hangs or responds with 500. Sites: its own, once it has started. End: its release has ended,
  or the owner has deployed again if that release had no pods to try.
- A malfunction of running pods. Sites: their own. End: it is repaired.
- A breaking migration, or a restore of the database. Sites: those that lack their column, and only for that reason.
  End: the owner has deployed again at the end.
- Scaling to zero, or deleting the application. Sites: its own, or those of the database. End: it is back.
- A drain or reboot. Sites: those with the only copy of a volume on that node. End: the node is uncordoned.
- Deleting a pod whose volume is on a cordoned or tainted node. Sites: those that need the volume. End: the cordon or
  taint is removed.

The last three are the only *explicit orders to stop*. A cordon, a taint, an edit, a cancellation or a refused command
is not one.

HAProxy, PostgreSQL, the application, git and the builder are models. The proxy acts only on the configuration, holds
and Service rules that its worker has written. The search has no replicated volumes, floating address, quotas or
archive of PostgreSQL, and its masters are not rebooted.
"""

from tests.simulation.combinations import (  # noqa: F401 - actions
    bind_mounts,
    corrections,
    developers,
    holds,
    image_volumes,
    lost_hosts,
    previews,
    resource_limits,
    rewinds,
    sleep,
)
