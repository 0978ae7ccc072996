"""Tests of the names and removal of log files under /var/log."""

from __future__ import annotations

import datetime as dt
from pathlib import Path

from orchestr8.worker.runtime.base import LABEL_POD_NAME, LABEL_POD_NAMESPACE, ContainerSpec, Sandbox
from orchestr8.worker.runtime.log_directories import LogDirectories


def written(logs: LogDirectories, name: str, uid: str, container_id: str, attempt: int = 0) -> Path:
    labels = {LABEL_POD_NAMESPACE: "shop", LABEL_POD_NAME: name}
    sandbox = Sandbox(id="s", pod_uid=uid, labels=labels, netns="net", created_at=dt.datetime.now(dt.UTC))
    log = logs.prepare(sandbox, ContainerSpec(name="main", attempt=attempt, image="i"))
    logs.link(sandbox, log, container_id)
    log.write_text("line")
    return log


def files(root: Path) -> list[str]:
    return sorted(str(file.relative_to(root)) for file in root.rglob("*.log*"))


def test_removing_a_container_deletes_only_its_logs(tmp_path: Path) -> None:
    logs = LogDirectories(tmp_path)
    written(logs, "web", "u1", "aa", attempt=1).with_name("1.log.1").touch()
    written(logs, "web", "u1", "bb", attempt=10)
    logs.remove_container("aa")
    assert files(tmp_path) == ["containers/web_shop_main-bb.log", "pods/shop_web_u1/main/10.log"]


def test_removing_a_pod_deletes_its_logs_but_not_a_kubelets(tmp_path: Path) -> None:
    logs = LogDirectories(tmp_path)
    written(logs, "web", "u1", "aa")
    written(logs, "db", "u2", "bb")
    (tmp_path / "pods/other_pod_u3").mkdir()
    assert logs.pod_uids() == {"u1", "u2"}
    logs.remove_pods({"u1", "u3"})
    assert files(tmp_path) == ["containers/db_shop_main-bb.log", "pods/shop_db_u2/main/0.log"]
    assert sorted(directory.name for directory in (tmp_path / "pods").iterdir()) == ["other_pod_u3", "shop_db_u2"]


def test_longest_pod_name_is_truncated_to_fit(tmp_path: Path) -> None:
    logs = LogDirectories(tmp_path)
    written(logs, "n" * 253, "u1", "a" * 64)
    assert logs.pod_uids() == {"u1"}
    logs.remove_container("a" * 64)
    assert files(tmp_path) == []
