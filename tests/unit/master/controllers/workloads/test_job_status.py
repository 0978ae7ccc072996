"""Tests that a Job counts each finished pod once and never has too many pods, despite pod and master failures."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8 import limits
from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.master.controllers import transactions
from orchestr8.master.controllers.workloads import job_status
from orchestr8.master.controllers.workloads.job import decide
from orchestr8.master.controllers.workloads.job_pods import counts_as_finished, is_tracked
from tests.support.controllers.job.cluster import SUM, Cluster, is_there


class Life(Cluster):
    """A Job whose pods start, finish, are deleted or are lost at random, based on a seed."""

    def __init__(self, seed: int, **spec: object) -> None:
        super().__init__(seed, **spec, backoffLimit=10_000)
        self.rng = random.Random(seed)

    def lead(self, transactions_done: int = 1_000) -> None:
        """Reconcile once, as a leader that fails after committing ``transactions_done`` transactions."""
        plan = decide(self.view, SUM, self.now, self.names)
        parts = transactions.transactions(self.view, SUM, plan, self.now.wall, self.names)
        for txn in parts[:transactions_done]:
            before, job = {pod.metadata.uid: pod for pod in self.list(Pod)}, self.job
            self.apply(txn)
            after = {pod.metadata.uid: pod for pod in self.list(Pod)}
            let_go = [
                pod
                for uid, pod in before.items()
                if is_tracked(pod) and (uid not in after or not is_tracked(after[uid]))
            ]
            counted = sum(self.numbers[1:]) - (job.status.succeeded or 0) - (job.status.failed or 0)
            assert counted == sum(counts_as_finished(job, pod) for pod in let_go)

    def check(self) -> None:
        spec, active = self.job.spec, self.pods()
        assert len(active) <= (spec.parallelism or 0)
        assert len(active) + self.numbers[1] <= (spec.completions or 0)
        if spec.pod_replacement_policy == "Failed":
            assert len(active) + sum(map(job_status.is_terminating, self.list(Pod))) <= (spec.parallelism or 0)

    def happen(self) -> None:
        pods = self.list(Pod)
        pod = self.rng.choice(pods) if pods else None
        things: list[Callable[[Pod], None]] = [
            self._goes_on,
            self._goes_on,
            self._goes_on,
            self._is_deleted,
            self._is_lost,
        ]
        if pod is not None:
            self.rng.choice(things)(pod)
        self.seconds += self.rng.choice((0, 1, 60))
        if self.rng.random() < 0.1:
            self.change(self.job, spec={"suspend": not self.job.spec.suspend})

    def _goes_on(self, pod: Pod) -> None:
        """Advance the pod to its next phase, as its node would report."""
        if pod.metadata.deletion_timestamp is not None:
            self._is_lost(pod)
        elif pod.status.phase == "Pending":
            self.set_ready(self.change(pod, spec={"node_name": "n1"}))
        elif pod.status.phase == "Running":
            self.change(pod, status={"phase": self.rng.choice(("Succeeded", "Failed"))})

    def _is_deleted(self, pod: Pod) -> None:
        self.delete(pod)

    def _is_lost(self, pod: Pod) -> None:
        self.delete(pod, grace_seconds=0)


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(
    seed=st.integers(0, 2**32),
    completions=st.integers(1, 6),
    parallelism=st.integers(1, 4),
    mode=st.sampled_from(("NonIndexed", "Indexed")),
    policy=st.sampled_from(("TerminatingOrFailed", "Failed")),
)
def test_each_finished_pod_is_counted_once(
    seed: int, completions: int, parallelism: int, mode: str, policy: str
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        # Split even small plans into several transactions, so that the leader can fail between them.
        patch.setattr(transactions, "GUARDED_WRITES", 2)
        patch.setattr(job_status, "_BATCH_PODS", 1)
        life = Life(
            seed, completions=completions, parallelism=parallelism, completionMode=mode, podReplacementPolicy=policy
        )
        for _ in range(60):
            life.happen()
            life.lead(life.rng.choice((0, 1, 1_000)))
            life.check()
        life.change(life.job, spec={"suspend": False})
        for _ in range(200):  # from here on, no more faults occur
            life.seconds += 400
            life.lead()
            for pod in life.list(Pod):
                if pod.metadata.deletion_timestamp is not None:
                    life.delete(pod, grace_seconds=0)
                elif pod.status.phase not in ("Succeeded", "Failed"):
                    life.change(pod, status={"phase": "Succeeded"})
        assert life.conditions[-1][0] == "Complete" and life.numbers[:2] == (0, completions)
        assert not any(map(is_tracked, life.list(Pod)))


def test_finalizer_removal_and_counters_are_atomic_even_for_large_pods() -> None:
    cluster = Cluster(completions=150, parallelism=150)
    cluster.look()
    large = {"large": "x" * (limits.OBJECT_BYTES - 5_000)}
    for pod in cluster.pods():
        few = int(pod.metadata.resource_version or 0) % 10 == 0
        cluster.change(cluster.put(with_metadata(pod, annotations=large if few else {})), status={"phase": "Succeeded"})
    while ended := [pod for pod in cluster.list(Pod) if is_tracked(pod)]:
        plan = decide(cluster.view, SUM, cluster.now, cluster.names)
        (txn,) = transactions.transactions(cluster.view, SUM, plan, cluster.now.wall, cluster.names)
        cluster.apply(txn)
        assert cluster.numbers[1] == 150 - len(
            [pod for pod in ended if is_tracked(cluster.get(Pod, pod.metadata.name))]
        )


def test_pod_deleted_before_a_reconcile_is_still_counted() -> None:
    cluster = Cluster(completions=2)
    cluster.look()
    (done,) = cluster.pods()
    cluster.change(done, status={"phase": "Succeeded"})
    cluster.delete(done)
    assert is_there(cluster, done)
    cluster.look()
    assert not is_there(cluster, done) and cluster.numbers == (1, 1, 0)
