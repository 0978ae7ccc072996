from __future__ import annotations

import pytest

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.container import Container
from orchestr8.api.pods.pod import Pod, PodSpec, PodStatus
from orchestr8.applications.rehearsed_pages import PageResults, rules_out_crash


def pod(uid: str, containers: int = 1, phase: str = "Running") -> Pod:
    spec = PodSpec(containers=tuple(Container(name=f"c{number}") for number in range(containers)))
    return Pod(metadata=ObjectMeta(name=uid, uid=uid), spec=spec, status=PodStatus(phase=phase))


@pytest.mark.parametrize(
    ("pods", "has_failures", "expected"),
    [
        ([pod("web")], False, True),
        ([pod("web"), pod("job", phase="Succeeded")], False, True),
        ([pod("web")], True, False),
        ([pod("web", containers=2)], False, False),
        ([pod("web"), pod("worker")], False, False),
    ],
)
def test_only_its_own_responses_show_that_a_container_has_survived(pods, has_failures, expected) -> None:
    assert rules_out_crash(PageResults(servers={"web"}, has_failures=has_failures), pods) is expected
