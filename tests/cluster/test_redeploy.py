"""Tests that after `deploy` reports success, the sites serve what its options name, and otherwise what they did before.

Set O8_DEPLOY_SEEDS and O8_DEPLOY_STEPS to try more and longer random sequences.
"""

from __future__ import annotations

import dataclasses
import json
import os
import random
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8
from tests.cluster.conftest import MakeLab
from tests.cluster.ingress.asking import Asking, ask
from tests.cluster.lab import Lab, images, registry
from tests.cluster.lab.inside import entered
from tests.cluster.lab.lab import REGISTRY, REGISTRY_HOST
from tests.cluster.lab.registry import BUSYBOX
from tests.support.seeds import seeds

SEEDS = seeds(int(os.environ.get("O8_DEPLOY_SEEDS", "1")))
STEPS = int(os.environ.get("O8_DEPLOY_STEPS", "7"))
SERVE = "trap exit TERM; httpd -f -p 8080 -h /www & wait"
CHECK = "wget -qO- http://127.0.0.1:8080/ || exit 1"
PAGE = """\
#!/bin/sh
[ "$DATABASE" != typo ] || { printf 'Status: 500 Internal Server Error\\r\\n\\r\\n'; exit; }
[ "${ALLOWED:-$HTTP_HOST}" = "$HTTP_HOST" ] || { printf 'Status: 400 Bad Request\\r\\n\\r\\n'; exit; }
printf 'Content-Type: text/plain\\r\\n\\r\\n'
echo VERSION $COLOR $TOKEN $PASSWORD $(cat /data/file /uploads/file 2>/dev/null)
"""


class Host:
    """A one-host cluster, and a directory in which to run commands on it."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.directory = lab, lab.directory / "work"
        self.directory.mkdir()
        self._authorities: dict[str, str] = {}

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        env = {"PATH": f"{Path(ORCHESTR8).parent}:{os.environ['PATH']}"}
        return self.lab["h1"].run(
            ["bash", "-ec", script], check=False, env=env, cwd=str(self.directory), timeout_seconds=200
        )

    def __call__(self, script: str) -> str:
        done = self.run(script)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def get(self, what: str) -> dict[str, Any]:
        return dict(json.loads(self(f"orchestr8 get {what} -o json")))

    def pods(self, name: str) -> list[str]:
        found = self.get(f"pods -l orchestr8.io/application={name}")["items"]
        return [each["metadata"]["name"] for each in found if "deletionTimestamp" not in each["metadata"]]

    def write(self, path: str, text: str) -> None:
        (file := self.directory / path).parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(0o755)

    def write_application(self, directory: str, version: str, more: str = "", serve: str = SERVE) -> None:
        dockerfile = f"FROM {BUSYBOX}\nEXPOSE 8080\nCMD {json.dumps(['sh', '-c', serve])}\n{more}\nCOPY www /www\n"
        self.write(f"{directory}/Dockerfile", dockerfile)
        self.write(f"{directory}/www/cgi-bin/index.cgi", PAGE.replace("VERSION", version))

    def push(self, name: str, version: str, page: str = PAGE) -> str:
        """Move the tag ``latest`` to an image of the application that has a HEALTHCHECK."""
        files = {"www/cgi-bin/index.cgi": (page.replace("VERSION", version).encode(), 0o755)}
        check = {"Test": ["CMD-SHELL", CHECK], "Interval": 5 * 10**9, "Retries": 1}
        base = images.build(name, "latest", images.busybox_files(), cmd=["sh", "-c", SERVE], health_check=check)
        images.push(images.stack(name, "latest", base, [files]), f"{self.lab[REGISTRY_HOST].ip}:5000")
        return f"{REGISTRY}/{name}:latest"

    def authority(self, site: str) -> str:
        if site not in self._authorities:
            self._authorities[site] = self(f"orchestr8 certificate ingress-ca {site}")
        return self._authorities[site]

    def page(self, site: str) -> str:
        status, text = ask(self.lab["h1"].ip, site, trust=self.authority(site))
        return text.strip() if status == 200 else f"status {status}"


@pytest.fixture(scope="module")
def one_host(session_lab_of: MakeLab) -> Iterator[Host]:
    with session_lab_of("h1", registry=True) as lab:
        log, host = lab.directory / "up.log", Host(lab)
        with log.open("wb") as file:
            lab["h1"].popen([ORCHESTR8, "up"], stdout=file, stderr=file)
        registry.start(lab)
        until("`up` is ready", log.read_text, holds=lambda text: "orchestr8 is ready" in text, seconds=120)
        settings = json.dumps({"spec": {"registries": [{"prefix": REGISTRY, "insecure": True}]}})
        host(f"orchestr8 patch clustersettings cluster --type merge -p '{settings}'")
        host("orchestr8 wait node/h1 --for condition=Ready")
        with entered(lab.segment):
            yield host


@pytest.fixture
def host(one_host: Host) -> Iterator[Host]:
    yield one_host
    one_host("orchestr8 delete deploy,cronjob --all --wait=false")  # their probes would keep costing time


@pytest.mark.slow
def test_version_that_fails_its_healthcheck_gets_no_request(host: Host) -> None:
    check = f"HEALTHCHECK --interval=2s --retries=2 CMD {CHECK}"
    host.write_application("store", "welcome", check, serve=f"sleep 1; {SERVE}")
    host("orchestr8 deploy store --host store.test -e DATABASE=db")
    assert "probe" not in host("orchestr8 timeline deploy/store --warnings")
    with Asking(host.lab["h1"].ip, "store.test", trust=host.authority("store.test")) as load:
        load.wait_for_responses(1)
        failed = host.run("orchestr8 deploy store -e DATABASE=typo")
    assert not load.failures
    assert failed.returncode == 1 and "500" in failed.stderr and "https://" not in failed.stdout, failed.stderr
    assert host.page("store.test") == "welcome"


@pytest.mark.slow
def test_followed_image_is_undone_for_errors_that_no_rehearsal_sees(host: Host) -> None:
    def search() -> set[int]:
        return {ask(host.lab["h1"].ip, "news.test", "/?typo", trust=host.authority("news.test"))[0] for _ in range(25)}

    def wait_for_status(status: int) -> None:
        until(f"searches return {status}", search, holds=lambda found: found == {status}, seconds=300, step=3)

    host(f"orchestr8 deploy --image {host.push('news', 'one')} --port 8080 --host news.test --every 2s --watch 10m")
    wait_for_status(200)
    until("the requests are counted", lambda: host("orchestr8 top sites"), holds=lambda text: "news.test" in text)
    host.push("news", "two", PAGE.replace("$DATABASE", "$QUERY_STRING"))
    wait_for_status(500)
    wait_for_status(200)
    assert host.page("news.test") == "one"
    until("it is reported", lambda: host.run("orchestr8 status -o json").stdout, holds=lambda t: "ErrorsAfter" in t)


def test_health_path_replaces_the_healthcheck_and_follows_the_host_name(host: Host) -> None:
    image = host.push("wiki", "ok")  # its HEALTHCHECK sends a name that the application rejects
    host(f"orchestr8 deploy --image {image} --port 8080 --host wiki.test --health-path / -e ALLOWED=wiki.test")
    assert host.page("wiki.test") == "ok"
    renamed = host.run(f"orchestr8 deploy --image {image} --host docs.test -e ALLOWED=docs.test --timeout 60s")
    assert renamed.returncode == 0 and "replaces wiki.test" in renamed.stderr, renamed.stderr
    assert host.page("docs.test") == "ok"


@pytest.mark.slow
def test_changed_secret_and_moved_tag_reach_the_pods_and_their_followers(host: Host) -> None:
    host.write("settings.env", "PASSWORD=one\nTOKEN=kept\n")
    create = "orchestr8 create secret generic api --from-env-file settings.env"
    deploy = f"orchestr8 deploy --image {host.push('api', 'v1')} --port 8080 --host api.test --env-from api"
    host(f"{create}; {deploy}")
    assert "wget" in str(host.get("deploy/api")["spec"]["template"]["spec"]["containers"][0]["readinessProbe"])
    pods = host.pods("api")
    host(f"orchestr8 delete secret api; {create}; {deploy}")
    assert host.pods("api") == pods and host.page("api.test") == "v1 kept one"

    page = "sh /www/cgi-bin/index.cgi | tail -1"
    host(f"orchestr8 create cronjob mail --from deploy/api --schedule '0 0 1 1 *' -- sh -c '{page}'")
    # The worker ignores SIGTERM, so its old pod stays for the whole grace period.
    host(f"orchestr8 create deployment worker --from deploy/api -- sh -c '{page}; exec sleep 1000'")
    host("orchestr8 rollout status deploy/worker")
    changed = host.run("orchestr8 set secret api PASSWORD=two")
    assert re.findall(r"^deployment/(\w+) keeps", changed.stderr, re.MULTILINE) == ["api", "worker"], changed.stderr
    host(deploy)
    assert host.page("api.test") == "v1 kept two"

    host.push("api", "v2")
    host(f"{deploy}; orchestr8 rollout status deploy/worker")
    assert host.page("api.test") == "v2 kept two"
    assert host(f"orchestr8 exec deploy/worker -- sh -c '{page}'") == "v2 kept two\n"
    assert "v2" in host("orchestr8 cp deploy/worker:/www/cgi-bin/index.cgi copy >/dev/null; cat copy")
    until("only the new pod logs", lambda: host("orchestr8 logs deploy/worker"), holds="v2 kept two\n".__eq__)
    run = f"orchestr8 run once -q --rm --attach --from deploy/api --env COLOR=red --command -- sh -c '{page}'"
    assert host(run) == "v2 red kept two\n"

    assert "deployment worker rolled out" in host("orchestr8 rollout undo deploy/api --wait")
    until("the tag's earlier image serves", lambda: host.page("api.test"), holds="v1 kept two".__eq__)
    image = host.get("deploy/api")["spec"]["template"]["spec"]["containers"][0]["image"]
    assert all(image in host(f"orchestr8 get {each} -o json") for each in ("cronjob/mail", "deploy/worker"))
    host("orchestr8 create job now --from cronjob/mail; orchestr8 wait job/now --for condition=Complete")
    assert host("orchestr8 logs job/now") == "v1 kept two\n"


@pytest.mark.cannot("download an env file or a build secret from an image")
def test_files_with_secrets_stay_out_of_the_image(host: Host) -> None:
    host.write_application("vault", "vault", more="COPY . /sent")
    for name in (".env", "prod.env", "token", "public"):
        host.write(f"vault/{name}", "KEY=value\n")
    first = "--env-file vault/prod.env --build-secret id=token,src=vault/token"
    for options in (first, "--env-file vault/.env", "--no-cache"):
        host(f"orchestr8 deploy vault {options}")
        sent = host("orchestr8 exec app/vault -- sh -c 'echo $KEY; ls -A /sent'").split()
        assert {"value", "public"} <= set(sent) and not {".env", "prod.env", "token"} & set(sent)


def test_other_application_and_second_volume_take_nothing_away(host: Host) -> None:
    host.write_application("shop/web", "shop")
    host.write_application("blog/web", "blog")
    host.write(".env", 'export AWS_KEY=example\nAPP_NAME="Corner shop"\nGREETING="first line\nsecond line"\n')
    host("orchestr8 deploy shop/web --host shop.test --env-file .env --volume /data:32Mi --storage-class local")
    variables = host(
        """orchestr8 exec deploy/web -- sh -c 'echo rows >/data/file; echo "$AWS_KEY|$APP_NAME|$GREETING"'"""
    )
    assert variables == "example|Corner shop|first line\nsecond line\n"
    for options in ("--host blog.test", ""):
        refused = host.run(f"orchestr8 deploy blog/web {options}")
        assert refused.returncode == 4 and "shop.test" in refused.stderr and "--name" in refused.stderr
        assert "Building" not in refused.stderr
    refused = host.run("orchestr8 deploy shop/web --volume /uploads")
    assert refused.returncode == 4 and host.page("shop.test") == "shop rows"

    shutil.copytree(host.directory / "shop", host.directory / "checkout")
    advice = re.findall(r"--volume\s+(\S+?)\.?\s", refused.stderr)[0]
    host(f"orchestr8 deploy checkout/web --host shop.test --volume {advice}:32Mi --storage-class local")
    host("orchestr8 exec deploy/web -- sh -c 'echo photo >/uploads/file; grep -q /uploads /proc/mounts'")
    assert host.page("shop.test") == "shop rows photo"


@dataclasses.dataclass(frozen=True)
class Version:
    """What a revision serves, apart from the password, which is in a Secret that has no versions."""

    code: str
    color: str
    token: str
    files: tuple[str, ...]


class RandomApplication:
    """An application that is built and has a volume, or else is pulled, with a model of what it must serve."""

    def __init__(self, host: Host, name: str, choices: random.Random, *, is_built: bool) -> None:
        self._host, self._name, self._choices, self._is_built = host, name, choices, is_built
        self._count = 0
        self._may_restart = False  # the Secret was changed, even if only back to the running value
        self._revisions: dict[str, Version] = {}
        self._password = self._stored_password = "p0"
        self._version = Version("v0", "c0", "t0", ("rows",) if is_built else ())
        host(f"orchestr8 create secret generic {name} --from-literal PASSWORD=p0")
        volume = "--volume /data:32Mi --storage-class local" if is_built else ""
        done = self._deploy(self._version, f"--host {name}.test --env-from {name} {volume}", ("color", "token"))
        assert done.returncode == 0, done.stderr
        if is_built:
            host(f"orchestr8 exec deploy/{name} -- sh -c 'echo rows >/data/file'")
        self._remember()

    def check(self) -> None:
        assert self._page() == self._expected(self._password)

    def deploy(self) -> None:
        """Deploy any set of changes, including none."""
        wanted, changed = self._random_change()
        pods, is_same = self._host.pods(self._name), not changed and not self._may_restart
        done = self._deploy(wanted, "", changed)
        assert done.returncode == 0, done.stderr
        assert not is_same or self._host.pods(self._name) == pods
        self._version, self._password, self._may_restart = wanted, self._stored_password, False
        self._remember()

    def change_secret(self) -> None:
        """Earlier passwords come back, so that an equal digest does not imply equal values."""
        self._stored_password = self._choices.choice(sorted({"p0", "p1"} - {self._stored_password}))
        self._host(f"orchestr8 set secret {self._name} PASSWORD={self._stored_password}")
        self._may_restart = True

    def fail(self) -> None:
        wanted, changed = self._random_change()
        cause = self._choices.choice(("--release-command false", "-e DATABASE=typo"))
        assert self._deploy(wanted, cause, changed).returncode == 1
        # With a volume, the previous version restarts, so it reads the current Secret.
        page = self._page()
        assert page in map(self._expected, (self._password, self._stored_password))
        self._password = self._password if page == self._expected(self._password) else self._stored_password

    def roll_back(self) -> None:
        numbers = self._revision_numbers()
        if earlier := sorted(numbers.keys() & self._revisions.keys() - {max(numbers, key=numbers.__getitem__)}):
            target = self._choices.choice(sorted(earlier, key=numbers.__getitem__))
            self._host(f"orchestr8 rollback deploy/{self._name} --to-revision {numbers[target]} --wait")
            self._version, self._password = self._revisions[target], self._stored_password
            self._may_restart = True  # the revision may have recorded another password
            until("the revision serves", self._page, holds=self._expected(self._password).__eq__)

    def _random_change(self) -> tuple[Version, tuple[str, ...]]:
        self._count += 1
        changed = tuple(each for each in ("code", "color", "token") if self._choices.random() < 0.5)
        return dataclasses.replace(self._version, **{each: f"{each}{self._count}" for each in changed}), changed

    def _deploy(self, version: Version, options: str, changed: tuple[str, ...]) -> subprocess.CompletedProcess[str]:
        if self._is_built:
            self._host.write_application(self._name, version.code, f"HEALTHCHECK --interval=5s --retries=1 CMD {CHECK}")
        source = self._name if self._is_built else f"--image {self._host.push(self._name, version.code)} --port 8080"
        self._host.write(f"{self._name}.env", f'TOKEN="{version.token}"\n')
        options += f" -e COLOR={version.color}" if "color" in changed else ""
        options += f" --env-file {self._name}.env" if "token" in changed else ""
        return self._host.run(f"orchestr8 deploy {source} {options}")

    def _revision_numbers(self) -> dict[str, int]:
        found = self._host.get(f"replicasets -l orchestr8.io/application={self._name}")["items"]
        revision = "deployment.kubernetes.io/revision"
        return {each["metadata"]["name"]: int(each["metadata"]["annotations"][revision]) for each in found}

    def _remember(self) -> None:
        numbers = self._revision_numbers()
        self._revisions[max(numbers, key=numbers.__getitem__)] = self._version

    def _page(self) -> str:
        return self._host.page(f"{self._name}.test")

    def _expected(self, password: str) -> str:
        return " ".join((self._version.code, self._version.color, self._version.token, password, *self._version.files))


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.slow
def test_random_releases_serve_what_they_report(host: Host, seed: int) -> None:
    choices = random.Random(seed)
    applications = [
        RandomApplication(host, f"{name}{seed}", choices, is_built=name == "built") for name in ("built", "pulled")
    ]
    actions = ["deploy", "deploy", "deploy", "change_secret", "fail", "roll_back"]
    steps = [each for _ in range(STEPS) for each in choices.sample(actions, len(actions))]  # even a short run has all
    for action in ["deploy", *steps][:STEPS]:
        index = choices.randrange(2)
        print(action, index)
        getattr(applications[index], action)()
        for each in applications:
            each.check()
