"""Tests of `deploy` and `expose --host`, on one host that starts with nothing but a base image."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterator
from typing import Any

import pytest

from orchestr8.api.machinery.quantity import memory_bytes
from tests.cluster.api import until
from tests.cluster.conftest import MakeLab
from tests.cluster.ingress.asking import Asking, ask
from tests.cluster.lab import Lab
from tests.support.cluster.one_host import BUSYBOX, DOCKERFILE, SERVE, Shell, one_host
from tests.support.ingress.proxy.routes import certificate
from tests.support.problems.advice import fixes


@pytest.fixture(scope="module")
def lab(session_lab_of: MakeLab) -> Iterator[Lab]:
    with one_host(session_lab_of) as lab:
        yield lab


def test_updates_and_rollback_lose_no_request_and_a_crash_is_explained(lab: Lab) -> None:
    shell, host = Shell(lab, "My_Blog"), "blog.example.org"
    shell.write_application("v1")
    printed = shell(f"orchestr8 deploy . -n blog --host {host} -e 'COLOR=$$red$(HOME)'")
    trust = shell.trust_as_printed(printed)
    assert ask(shell.host.ip, host, trust=trust) == (200, "v1 $$red$(HOME)")
    assert ask(shell.host.ip, host)[0] == 308
    with Asking(shell.host.ip, host, trust=trust, method="POST") as load:  # the proxy never retries a POST
        shell.write_application("v2")
        on_terminal = shell("script -qec 'stty cols 80; orchestr8 deploy . -n blog' /dev/null")
        shell.write_application("v3", start="echo the license has expired; exit 3")
        failed = shell.run("orchestr8 deploy . -n blog")
        assert ask(shell.host.ip, host, trust=trust) == (200, "v2 $$red$(HOME)")
        shell("orchestr8 rollback deploy/my-blog -n blog --to-revision 1 --wait")
        shell.wait_for_old_pods("blog")
        load.wait_for_responses(20)
    assert not load.failures
    assert ask(shell.host.ip, host, trust=trust) == (200, "v1 $$red$(HOME)")
    assert failed.returncode == 1 and "the license has expired" in failed.stderr and "https://" not in failed.stdout
    rows = re.sub(r"\x1b\[[0-9;]*[mK]", "", re.sub(r"\x1b\[1?G", "\r", on_terminal)).splitlines()
    assert f"https://{host}" in rows and not [row for row in rows if len(row) > 80]

    assert "imagePullPolicy: IfNotPresent" in shell(f"orchestr8 deploy --image {BUSYBOX} --dry-run -o yaml")
    printed = shell("orchestr8 expose deploy/my-blog -n blog --name second --host second.example.org")
    assert ask(shell.host.ip, "second.example.org", trust=shell.trust_as_printed(printed))[0] == 200


@pytest.mark.slow
def test_host_names_are_added_redirected_and_removed_and_the_build_knows_its_commit(lab: Lab) -> None:
    shell, main, others = Shell(lab, "cafe"), "cafe.example.org", ("cafe.example.net", "www.cafe.example.org")

    def get(host: str) -> str:
        shell(f"orchestr8 certificate ingress-ca {host} > /tmp/ca.crt")
        report = "-w ' %{http_code} %{redirect_url}'"
        return shell(f"curl -s --cacert /tmp/ca.crt --resolve {host}:443:{shell.host.ip} {report} https://{host}/a?b")

    shell.write_application("v1")
    (shell.directory / "Dockerfile").write_text(f"{DOCKERFILE}ARG SOURCE_COMMIT\nENV COLOR=$SOURCE_COMMIT\n")
    git = "git -c user.name=test -c user.email=test@example.org"
    commit = shell(f"git init -q; git add .; {git} commit -qm Open; git rev-parse HEAD").strip()
    printed = shell(f"orchestr8 deploy . --host {main} --redirect {others[1]}")
    assert printed.endswith(f"\nhttps://{main}\n") and f"Point {others[1]} at" in printed
    assert "warning" not in shell(f"orchestr8 expose deploy/cafe --host {others[0]} 2>&1")
    shell(f"orchestr8 deploy . --host {main}")
    assert list(map(get, (main, *others))) == [f"v1 {commit} 200 "] * 2 + [f" 308 https://{main}/a?b"]

    assert f"{main} is no longer served" in shell(f"orchestr8 deploy . --host {main}- 2>&1")
    until("it is gone", lambda: ask(shell.host.ip, main)[0], holds=(404).__eq__)
    assert list(map(get, others)) == [f"v1 {commit} 200 ", f" 308 https://{others[0]}/a?b"]
    shell("orchestr8 delete deploy,service,ingress -l orchestr8.io/application=cafe")


@pytest.mark.slow
def test_compose_project_is_served_and_updated_without_a_failed_request(lab: Lab) -> None:
    shell, host = Shell(lab, "wiki"), "wiki.example.org"
    shell.write_application("v1")
    services = {"web": {"build": ".", "ports": ["80:8080"], "environment": {"COLOR": "blue"}}}
    services["worker"] = {"build": ".", "stop_grace_period": "0s"}  # a second build of the same context
    (shell.directory / "compose.yaml").write_text(json.dumps({"services": services}))
    trust = shell.trust_as_printed(shell(f"orchestr8 deploy . --host {host}"))
    shell("orchestr8 compose down worker")
    del services["worker"]
    (shell.directory / "compose.yaml").write_text(json.dumps({"services": services}))
    shell(f"orchestr8 deploy . --redirect www.{host}")
    with Asking(shell.host.ip, host, trust=trust, method="POST") as load:
        shell.write_application("v2")
        assert shell("orchestr8 deploy .").endswith(f"\nhttps://{host}\n")
        shell.wait_for_old_pods("wiki")
        load.wait_for_responses(20)
    assert not load.failures
    assert ask(shell.host.ip, host, trust=trust) == (200, "v2 blue")
    assert (
        ask(shell.host.ip, f"www.{host}", trust=shell(f"orchestr8 certificate ingress-ca www.{host} -n wiki"))[0] == 308
    )

    (shell.directory / "Dockerfile").write_text(f"{DOCKERFILE}HEALTHCHECK --interval=1s --retries=1 CMD false\n")
    failed = shell.run("orchestr8 deploy .")
    assert failed.returncode == 1 and "web did not start: it failed its health check" in failed.stderr, failed.stderr
    assert ask(shell.host.ip, host, trust=trust) == (200, "v2 blue")
    shell.write_application("v2")
    services["setup"] = {"image": BUSYBOX, "restart": "no", "command": "sh -c 'exit 3'"}
    (shell.directory / "compose.yaml").write_text(json.dumps({"services": services}))
    failed = shell.run("orchestr8 deploy .")
    assert failed.returncode == 1 and "setup" in failed.stderr and "https://" not in failed.stdout, failed.stderr
    shell("orchestr8 compose down")
    assert not shell("orchestr8 get ingress,service,networkpolicy -n wiki -o name")


@fixes("VolumeCannotGrow")
@pytest.mark.slow
def test_deployed_volume_has_snapshots_and_grows_as_it_fills(lab: Lab) -> None:
    shell, deploy = Shell(lab, "notes"), "orchestr8 deploy . --volume /data:100Mi"

    def claim() -> dict[str, Any]:
        return dict(json.loads(shell("orchestr8 get pvc/notes-data -o json")))

    def capacity_mib() -> int:
        return memory_bytes(claim()["status"]["capacity"]["storage"]) >> 20

    def remedies() -> list[str]:
        return re.findall(r"orchestr8 annotate .*", shell.run("orchestr8 status 2>&1").stdout)

    shell.write_application("v1")
    shell(deploy)
    assert (claim()["spec"]["storageClassName"], capacity_mib()) == ("disk", 100)

    shell("orchestr8 annotate pvc/notes-data orchestr8.io/auto-grow-limit=512Mi")
    filled = shell.run("orchestr8 exec deploy/notes -- dd if=/dev/zero of=/data/first bs=1M count=2000")
    assert "No space left" in filled.stderr
    (remedy,) = until("status reports the limit", remedies, holds=bool)
    assert remedy in shell.run("orchestr8 why pvc/notes-data").stdout
    shell(remedy)
    free = "orchestr8 exec deploy/notes -- stat -f -c '%a %S' /data"
    until("the volume has room", lambda: math.prod(map(int, shell(free).split())), holds=lambda size: size > 512 << 20)
    shell("orchestr8 exec deploy/notes -- sh -ec 'dd if=/dev/zero of=/data/second bs=1M count=200; echo hi >/data/a'")
    until("the problem is gone", remedies, holds=lambda found: not found)
    until("the claim records its use", capacity_mib, holds=lambda size: size >= 1024)
    assert "persistentvolumeclaim/notes-data unchanged" in shell(deploy)

    shell(f"orchestr8 backup target set file://{Shell(lab, 'notes-backups').directory}")
    shell("orchestr8 volume backup notes-data")
    (backup,) = json.loads(shell("orchestr8 volume list-backups notes-data -o json"))["backups"]
    assert not backup["isLiveCopy"]
    shell(f"orchestr8 delete deploy/notes pvc/notes-data; {deploy} --deleted-data ignore")
    assert f"backup {backup['id']}" in shell("orchestr8 why pvc/notes-data")
    assert capacity_mib() == 100
    shell("orchestr8 volume restore notes-data --from latest --yes; orchestr8 rollout status deploy/notes")
    read = "orchestr8 exec deploy/notes -- cat /data/a"
    until("the pod has the data", lambda: shell.run(read).stdout, holds=lambda text: text == "hi\n")
    until("the claim shows its new size", capacity_mib, holds=lambda size: size > 900)
    shell("orchestr8 backup target remove; orchestr8 delete deploy/notes pvc/notes-data")


def test_version_that_responds_with_500_is_undone_or_reported(lab: Lab) -> None:
    shell, host = Shell(lab, "store"), "store.example.org"
    shell.write_application("v1")
    trust = shell.trust_as_printed(shell(f"orchestr8 deploy . --host {host}"))
    wrong = " ".join(shell.run("orchestr8 deploy . --port 3000").stderr.split())
    assert "the container listens on 8080; its image exposes 8080" in wrong and "deploy with --port 8080" in wrong
    serve_once = "nc -ll -p 8080 -e sh -c 'read x && touch /hit' & until [ -e /hit ]; do sleep 0.1; done"
    shell.write_application("v1", start=f"{serve_once}; echo no licence; exit 3")
    crashed = " ".join(shell.run("orchestr8 deploy . 2>&1").stdout.split())
    assert "has crashed after it became ready" in crashed and "no licence" in crashed, crashed
    shell.write_application("v1")
    (shell.directory / "serve").write_text(SERVE.replace("200 OK", "500 Broken"))
    failed = shell.run("orchestr8 deploy . -e COLOR=typo")
    assert failed.returncode == 1 and "responds with 500. The previous release is running again" in failed.stderr
    assert ask(shell.host.ip, host, trust=trust) == (200, "v1 ")

    (shell.directory / "Dockerfile").write_text(f"{DOCKERFILE}HEALTHCHECK CMD true\n")
    healthy = shell.run("orchestr8 deploy .")
    assert healthy.returncode == 0 and f"warning: https://{host}/ responds with 500" in healthy.stderr
    assert "ca.crt" not in healthy.stdout
    shell("orchestr8 delete deploy,service,ingress -l orchestr8.io/application=store")


@pytest.mark.slow
def test_health_follows_a_hang_and_a_wrong_certificate_of_a_quiet_site(lab: Lab) -> None:
    shell, host = Shell(lab, "kiosk"), "kiosk.example.org"

    def wait_until_down(cause: str) -> None:
        health = "orchestr8 get app kiosk -n kiosk -o jsonpath='{.status.health}: {.status.message}'"
        until("it is down", lambda: shell(health), holds=f"Down: the site {host} {cause}".__eq__, seconds=240, step=5)
        assert f"application kiosk/kiosk: the site {host}" in shell.run("orchestr8 status").stderr

    def repair(command: str) -> None:
        shell(f"orchestr8 {command}; orchestr8 wait app/kiosk -n kiosk --for condition=Ready --timeout 120s")

    shell.write_application("v1")
    serve = shell.directory / "serve"
    serve.write_text(serve.read_text().replace("sleep 0.05;", "while [ -e /tmp/hang ]; do sleep 1; done;"))
    shell(f"orchestr8 deploy . -n kiosk --host {host}")
    (secret,) = shell("orchestr8 get ingress kiosk -n kiosk -o jsonpath='{.spec.tls[*].secretName}'").split()
    shell("orchestr8 exec app/kiosk -n kiosk -- touch /tmp/hang")
    wait_until_down("does not respond within 10 s")
    repair("exec app/kiosk -n kiosk -- rm /tmp/hang")
    counted = json.loads(shell("orchestr8 get --raw /orchestr8/v1/traffic/kiosk"))["items"]
    assert sum(each["total"]["requests"] for each in counted) <= 1, "only `deploy` itself has visited the site"

    other = certificate("other.example.org")
    patch = {"metadata": {"annotations": None}, "stringData": {"tls.crt": other.chain, "tls.key": other.key}}
    shell(f"orchestr8 patch secret {secret} -n kiosk --type merge -p '{json.dumps(patch)}'")
    wait_until_down("has a certificate for another host name")
    repair(f"delete secret {secret} -n kiosk")
    shell("orchestr8 delete app kiosk -n kiosk")
