"""Tests of when a later deployment restarts an application's pods, and of what it refuses."""

from __future__ import annotations

import base64
import copy
import datetime as dt
import json
from typing import Any

import pytest

from orchestr8.api.images.builds import ImageHealthCheck
from orchestr8.api.images.inspection import ImageReport
from orchestr8.api.well_known import DEPLOYMENT_REVISION
from orchestr8.applications.facts import ApplicationFacts, ImageFacts
from orchestr8.applications.followers import derived_template, updated_follower
from orchestr8.applications.health import has_failed_health_check
from orchestr8.applications.images import image_facts
from orchestr8.applications.objects import ApplicationOrigin, ApplicationVolume, DeployOptions, main_container
from orchestr8.applications.origin import repository_name
from orchestr8.applications.update import desired_objects, object_names
from orchestr8.applications.variables import new_secrets
from orchestr8.errors import Conflict

CHECK = ImageHealthCheck(command=("check",), interval_seconds=10, retries=2)
ONE, TWO = (f"sha256:{digit * 64}" for digit in "12")


class World:
    """An application's objects and one pod, which is replaced when the template changes. A step takes a minute."""

    def __init__(self, random: str = "a") -> None:
        self.objects: dict[tuple[str, str], Any] = {}
        self.pods: tuple[Any, ...] = ()
        self._random, self._minute = random, 0

    def _tick(self) -> str:
        self._minute += 1
        return f"2026-01-01T00:{self._minute:02}:00Z"

    @property
    def deployment(self) -> Any:
        return self.objects["Deployment", "shop"]

    @property
    def container(self) -> Any:
        return main_container(self.deployment)

    def set_secret(self, password: str) -> None:
        metadata = {"name": "db", "managedFields": [{"time": self._tick(), "fieldsV1": {"f:data": {}}}]}
        self.objects["Secret", "db"] = {"kind": "Secret", "metadata": metadata, "data": {"PASSWORD": password}}

    def start_pod(self, *, is_rollout: bool = True) -> None:
        now, metadata = self._tick(), self.deployment["metadata"]
        status = {"name": "shop", "ready": True, "imageID": f"shop@{ONE}", "state": {"running": {"startedAt": now}}}
        self.pods = (copy.deepcopy(self.deployment["spec"]["template"]) | {"status": {"containerStatuses": [status]}},)
        if is_rollout:
            annotations = metadata.setdefault("annotations", {})
            annotations[DEPLOYMENT_REVISION] = str(int(annotations.get(DEPLOYMENT_REVISION, 0)) + 1)
            self.deployment["status"] = {"conditions": [{"reason": "NewReplicaSetAvailable", "lastUpdateTime": now}]}

    def deploy(self, facts: ImageFacts | None = None, *, is_released: bool = False, **fields: Any) -> bool:
        """Return whether the pods restart. An earlier release knew no facts."""
        app = DeployOptions(**{"name": "shop", "image": "shop", "port": 80, **fields})
        names = object_names(app.name, app.volume).items()
        live = {kind: self.objects[kind, name] for kind, name in names if (kind, name) in self.objects}
        sources = None if is_released else tuple(each for each in self.objects.values() if each["kind"] == "Secret")
        known = ApplicationFacts(
            image=facts, sources=sources, pods=self.pods, random=f"{self._minute:{self._random}>64}"
        )
        for each in (*new_secrets(app, live.get("Deployment"), known), *desired_objects(app, live, (), known)):
            self.objects[each["kind"], each["metadata"]["name"]] = each
        if restarts := not self.pods or self.deployment["spec"]["template"] != live["Deployment"]["spec"]["template"]:
            self.start_pod()
        return restarts

    def secret_values(self, template: Any) -> dict[str, str]:
        (source,) = template["spec"]["containers"][0]["envFrom"]
        data = self.objects["Secret", source["secretRef"]["name"]]["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}


def test_pods_restart_exactly_when_they_may_have_another_value() -> None:
    world = World()
    world.set_secret("a")
    world.deploy(env_secrets=("db",))
    world.set_secret("a")
    assert not world.deploy()
    world.set_secret("b")
    assert world.deploy() and not world.deploy()
    for is_rollout in (False, True):  # a replaced pod, and a rollback
        world.set_secret("c")
        world.start_pod(is_rollout=is_rollout)
        world.set_secret("b")
        assert world.deploy() and not world.deploy()


def test_digest_depends_on_a_key_that_is_not_in_the_deployment() -> None:
    worlds = World("a"), World("b")
    for world in worlds:
        world.set_secret("guess")
        world.deploy(env_secrets=("db",))
    assert worlds[0].deployment != worlds[1].deployment and "a" * 20 not in json.dumps(worlds[0].deployment)


@pytest.mark.parametrize("change", ["", "secret", "tag"])
def test_application_of_an_earlier_release_restarts_only_after_a_change(change: str) -> None:
    world = World()
    world.set_secret("a")
    world.deploy(is_released=True, env_secrets=("db",))
    if change == "secret":
        world.set_secret("b")
    digest = TWO if change == "tag" else ONE
    image = ImageFacts(health_check=CHECK, digest=digest, ids=("id", digest))
    assert world.deploy(image) == bool(change) and not world.deploy(image)


def test_image_is_pinned_by_its_registry_digest_or_else_recorded_by_id() -> None:
    world = World()
    world.deploy(image_facts(ImageReport(ids=("id", ONE, TWO), digest=TWO), "Always"))
    assert not world.deploy() and world.container["image"] == f"shop@{TWO}"
    loaded = [image_facts(ImageReport(ids=(each, ONE)), "IfNotPresent") for each in "aab"]
    assert [world.deploy(each) for each in loaded] == [True, False, True] and world.container["image"] == "shop"


def test_each_revision_keeps_its_own_variables() -> None:
    world = World()
    world.deploy(env_file={"A": "1", "B": "2"}, env={"C": "plain"})
    first = world.deployment["spec"]["template"]
    assert not world.deploy(env_file={"A": "1", "B": "2"}) and not world.deploy()
    assert world.deploy(secret_env={"C": "3"}, unset_env=("A",)) and "env" not in world.container
    assert world.secret_values(world.deployment["spec"]["template"]) == {"B": "2", "C": "3"}
    assert world.secret_values(first) == {"A": "1", "B": "2"}
    assert world.deploy(env_file={}) and "envFrom" not in world.container


def test_probes_follow_the_image_unless_the_user_chose_them() -> None:
    world, checked = World(), ImageFacts(health_check=CHECK)
    world.deploy(checked)
    assert world.container["readinessProbe"]["exec"] == {"command": ["check"]}
    world.pods[0]["status"]["containerStatuses"][0]["ready"] = False
    times = (dt.datetime(2026, 1, 1, 0, 1, second, tzinfo=dt.UTC) for second in (19, 20))
    assert [has_failed_health_check(world.deployment, world.pods, now) for now in times] == [False, True]
    world.deploy(ImageFacts(), image="shop:2")
    assert world.container["readinessProbe"]["tcpSocket"] == {"port": "main"}
    world.deploy(checked, health_path="/up", host="a.org")
    world.deploy(checked, host="B.org")
    request = {"path": "/up", "port": "main", "httpHeaders": [{"name": "Host", "value": "b.org"}]}
    assert world.container["startupProbe"]["httpGet"] == request and "exec" not in world.container["startupProbe"]
    world.container["startupProbe"]["httpGet"]["httpHeaders"] = own = [{"name": "host", "value": "localhost"}]
    world.deploy(checked, host="c.org", health_path="/up")
    assert world.container["startupProbe"]["httpGet"]["httpHeaders"] == own


def test_mount_moves_only_if_its_volume_is_named() -> None:
    world = World()
    world.deploy(volume=ApplicationVolume(path="/data"))
    with pytest.raises(Conflict, match=r"--volume uploads:/uploads\. .* --volume data:/uploads$"):
        world.deploy(volume=ApplicationVolume(path="/uploads"))
    world.deploy(volume=ApplicationVolume(path="/uploads", name="uploads"))
    assert not world.deploy(volume=ApplicationVolume(path="/uploads/"))
    with pytest.raises(Conflict, match="already mounted"):
        world.deploy(volume=ApplicationVolume(path="/uploads", name="data"))
    world.deploy(volume=ApplicationVolume(path="/db", name="data"))
    assert [(each["name"], each["mountPath"]) for each in world.container["volumeMounts"]] == [
        ("data", "/db"),
        ("uploads", "/uploads"),
    ]


@pytest.mark.parametrize(
    ("directory", "remote", "fields", "is_accepted"),
    [
        ("/a/web", "", {"host": "new.org"}, True),
        ("/b/web", "https://jo:token@git.example/shop", {}, True),
        ("/b/web", "ssh://git@git.example:22/shop.git/", {}, True),
        ("/b/web", "/a/.git", {}, True),
        ("/b/web", "", {"host": "shop.org"}, True),
        ("/b/web", "", {"host": "new.org", "is_name_implied": False}, True),
        ("/b/web", "", {}, False),
        ("/a/web", "git@git.example:blog.git", {"host": "new.org"}, False),
    ],
)
def test_implied_name_needs_the_same_origin_or_host(
    directory: str, remote: str, fields: dict[str, Any], is_accepted: bool
) -> None:
    world, repository = World(), repository_name("git@git.example:shop.git", "web/")
    world.deploy(host="shop.org", origin=ApplicationOrigin(directory="/a/web", repository=repository))
    origin = ApplicationOrigin(directory=directory, repository=remote and repository_name(remote, "web/"))
    fields = {"origin": origin, "is_name_implied": True, **fields}
    if is_accepted:
        assert not world.deploy(**fields)
    else:
        with pytest.raises(Conflict, match=r"serves shop\.org.*--name"):
            world.deploy(**fields)


def test_follower_keeps_its_own_variables() -> None:
    world = World()
    world.deploy(
        env=dict.fromkeys(("CHANGED", "GONE", "OVERRIDDEN", "REMOVED"), "1"), volume=ApplicationVolume(path="/a")
    )
    template = derived_template(world.deployment, "worker")
    (container,) = template["spec"]["containers"]
    assert container.keys() == {"name", "image", "env", "volumeMounts"} and "labels" not in template["metadata"]
    container["env"][2:] = [{"name": "OVERRIDDEN", "value": "own"}, {"name": "ADDED", "value": "own"}]
    world.deploy(image="shop:2", env=dict.fromkeys(("CHANGED", "OVERRIDDEN", "NEW"), "2"), unset_env=("GONE",))
    follower = updated_follower({"kind": "Deployment", "spec": {"template": template}}, world.deployment)
    (container,) = follower["spec"]["template"]["spec"]["containers"]
    values = {each["name"]: each.get("value") or each for each in container["env"]}
    inherited = {each["name"]: each for each in world.container["env"] if each["name"] in ("CHANGED", "NEW")}
    assert (container["image"], values) == ("shop:2", inherited | {"OVERRIDDEN": "own", "ADDED": "own"})
    assert inherited["CHANGED"] not in template["spec"]["containers"][0]["env"] and len(inherited) == 2
    assert updated_follower(follower, world.deployment) == follower
