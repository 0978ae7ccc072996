"""The workloads: a site with a volume that follows a git branch, its previews, CronJobs and a pod that logs a lot."""

from __future__ import annotations

import datetime as dt
import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from orchestr8.api.storage.backup_status import BACKUP_STATUS
from tests.bench.year.server import HANG_SECONDS, SmallServer
from tests.bench.year.visitor import SITE, Visitor
from tests.cluster.api import until
from tests.cluster.images import archives
from tests.cluster.lab import images
from tests.support.git_server import Repository

T = TypeVar("T")

CRON_SECONDS, BACKUP_SECONDS = 600, 3600
_BASE, _CLAIM = "localhost/base:1", "shop-data"
_BATCH = "/apis/batch/v1/namespaces/chores"
_DOCKERFILE = f"""\
FROM {_BASE}
COPY www /www
RUN chmod +x /www/cgi-bin/orders && dd if=/dev/urandom of=/layer bs=1000000 count=20
EXPOSE 8080
CMD trap 'exit 0' TERM; httpd -f -vv -p 8080 -h /www & wait
"""
_ORDERS = """\
#!/bin/sh
test -z "$QUERY_STRING" || echo "$QUERY_STRING" | dd of=/data/orders oflag=append conv=notrunc,fsync
printf 'Content-Type: text/plain\\r\\n\\r\\n'
cat /data/orders
"""
_NOISE = "trap exit TERM; while sleep 2; do head -c 375000 /dev/urandom | base64 -w 1000; done"  # 250 kB a second


def wait_for(what: str, poll: Callable[[], T], holds: Callable[[T], object] = bool) -> T:
    return until(what, poll, holds=holds, seconds=HANG_SECONDS, step=0.4)


class Shop:
    """Each method raises if the cluster does not do its part. The counters count only verified results."""

    def __init__(self, server: SmallServer, repository: Repository, visitor: Visitor, cron_jobs: int) -> None:
        self._server, self._repository, self._visitor = server, repository, visitor
        self._cron_jobs = [f"chore-{number}" for number in range(cron_jobs)]
        self._webhook, self._version = "", 0
        self._orders: list[str] = []
        self.deploys = self.previews = self.cron_runs = self.backups = 0

    def install(self, directory: Path) -> None:
        """Do everything that the owner does before leaving for a year."""
        cli, api = self._server.cli, self._server.api
        archives.oci(directory / "base.tar", images.busybox(), _BASE)
        cli("image", "load", str(directory / "base.tar"))
        (directory / "backups").mkdir()
        cli("backup", "target", "set", f"file://{directory}/backups")
        files = {"Dockerfile": _DOCKERFILE, "www/cgi-bin/orders": _ORDERS, "www/index.html": "version 0"}
        self._repository.commit({name: text.encode() for name, text in files.items()})
        options = (f"--host={SITE}", "--volume=/data:64Mi", "--storage-class=disk", "--previews=feature/*")
        output = cli("deploy", self._repository.url, *options)
        (self._webhook,) = re.findall(r"/orchestr8/v1/wake/\S+", output)
        cli("annotate", "pvc", _CLAIM, "orchestr8.io/backup-schedule=0 * * * *")
        api.request("POST", "/api/v1/namespaces", {"metadata": {"name": "chores"}})
        for name in self._cron_jobs:
            job = {"spec": {"template": _pod_template(name, "echo done", "Never")}}
            spec = {"schedule": f"*/{CRON_SECONDS // 60} * * * *", "jobTemplate": job}
            api.request("POST", f"{_BATCH}/cronjobs", {"metadata": {"name": name}, "spec": spec})
        spec = {"selector": {"matchLabels": {"app": "noise"}}, "template": _pod_template("noise", _NOISE, "Always")}
        api.request(
            "POST", "/apis/apps/v1/namespaces/chores/deployments", {"metadata": {"name": "noise"}, "spec": spec}
        )
        wait_for("the first backup is verified", self._read_backup_status, lambda status: "verified" in status)
        self._target = directory / "backups"
        wait_for("the state and the images have repositories", self._list_repositories, lambda found: len(found) == 3)

    def deploy(self) -> None:
        self._version += 1
        page = f"version {self._version}"
        commit = self._repository.commit({"www/index.html": page.encode()})
        self._call_webhook()
        release = wait_for(
            "the release ends",
            lambda: self._read_application()["releases"][0],
            lambda newest: newest["commit"] == commit and newest["finishedAt"],
        )
        assert release["phase"] == "Succeeded", release
        assert (served := self._visitor.get()) == page, f"expected {page}, got {served}"
        self.deploys += 1

    def open_preview(self) -> None:
        branch = f"feature/{self._version}"
        self._repository.git("branch", branch, self._commit_aside(branch))
        self._call_webhook()
        (preview,) = wait_for(
            "the preview is released",
            lambda: [each for each in self._read_application()["previews"] if each["branch"] == branch],
            lambda found: found and found[0]["phase"] in ("Ready", "Failed"),
        )
        assert preview["phase"] == "Ready", preview
        assert (served := self._visitor.get(host=preview["host"])) == branch, f"expected {branch}, got {served}"
        self.previews += 1

    def close_previews(self) -> None:
        namespaces = {each["namespace"] for each in self._read_application()["previews"]}
        self._repository.git("branch", "-D", *self._repository.git("branch", "--list", "feature/*").split())
        self._call_webhook()
        wait_for(
            "the previews are deleted",
            lambda: {each["metadata"]["name"] for each in self._server.api.items("/api/v1/namespaces")},
            namespaces.isdisjoint,
        )

    def place_order(self) -> None:
        self._orders.append(str(len(self._orders)))
        assert (stored := self._visitor.get(f"/cgi-bin/orders?{self._orders[-1]}")).split() == self._orders, stored

    def wait_until_served(self) -> None:
        wait_for("the site answers", self._visitor.get, lambda page: page.startswith("version "))

    def wait_for_cron_runs(self) -> None:
        minute = self._server.clock.now() // CRON_SECONDS * CRON_SECONDS // 60
        due = {f"{name}-{minute}" for name in self._cron_jobs}

        def list_succeeded() -> set[str]:
            jobs = self._server.api.items(f"{_BATCH}/jobs")
            return {job["metadata"]["name"] for job in jobs if job["status"].get("succeeded")}

        wait_for(f"the Jobs of minute {minute} succeed", list_succeeded, due.issubset)
        self.cron_runs += len(due)

    def wait_for_backup(self) -> None:
        hour = self._server.clock.now() // BACKUP_SECONDS
        wait_for(
            "this hour's backup is complete",
            self._read_backup_status,
            lambda status: dt.datetime.fromisoformat(status["last"]["at"]).timestamp() // BACKUP_SECONDS == hour,
        )
        self.backups += 1

    def restore_last_backup(self) -> None:
        """Check that a restore returns every order so far, and not one that is placed after the backup."""
        backed_up = list(self._orders)
        self.place_order()
        self._server.cli("volume", "restore", _CLAIM, "--from=latest", "--yes")
        assert (restored := self._visitor.get("/cgi-bin/orders")).split() == backed_up, restored

    def _list_repositories(self) -> list[Path]:
        return [each.parent for each in self._target.rglob("config")]

    def _commit_aside(self, page: str) -> str:
        """Commit a page without moving HEAD, which the cluster follows and may poll at any time."""
        git = self._repository.git
        (self._repository.directory / "www/index.html").write_text(page)
        git("add", "-A")
        return git("commit-tree", "-p", "HEAD", "-m", page, git("write-tree"))

    def _call_webhook(self) -> None:
        self._server.api.request("POST", self._webhook, {})

    def _read_application(self) -> dict[str, Any]:
        sources = self._server.api.items("/orchestr8/v1/sources/default")
        return next(each["application"] for each in sources if each["name"] == "shop")

    def _read_backup_status(self) -> dict[str, Any]:
        claim = self._server.api.get(f"/api/v1/namespaces/default/persistentvolumeclaims/{_CLAIM}")
        volume = self._server.api.get(f"/api/v1/persistentvolumes/{claim['spec']['volumeName']}")
        return json.loads(volume["metadata"]["annotations"].get(BACKUP_STATUS, "{}"))


def _pod_template(name: str, script: str, restart_policy: str) -> dict[str, Any]:
    container = {"name": name, "image": _BASE, "command": ["sh", "-c", script]}
    return {"metadata": {"labels": {"app": name}}, "spec": {"restartPolicy": restart_policy, "containers": [container]}}
