"""A second `deploy` from a directory finds its application and its build options."""

from __future__ import annotations

import dataclasses
import re
from unittest.mock import AsyncMock

import pytest

from orchestr8.api.well_known import CLONE_OF
from orchestr8.cli.applications.builds.images import ImageBuild
from orchestr8.cli.applications.builds.request import BuiltImage
from orchestr8.errors import BadRequest
from orchestr8.worker.agent.node.builds.service import BuildService
from tests.simulation.combinations.images import PORT, dockerfile
from tests.simulation.combinations.owner import Owner
from tests.simulation.combinations.scenario import Scenario
from tests.simulation.procedures import projects
from tests.simulation.procedures.harness import simulated_cluster

IMAGE = "localhost/built:1"


@pytest.fixture
def builds(monkeypatch):
    """Record the namespace and the request of each build, instead of uploading it."""

    def prepare_image(cluster, request):
        found.append((cluster.namespace, dataclasses.replace(request, architecture="")))
        return BuiltImage(IMAGE, (), (), "amd64"), None

    found = []
    monkeypatch.setattr("orchestr8.cli.applications.builds.images.prepare_image", prepare_image)
    return found


def write_directory(cluster, home):
    for worker in cluster.world.workers.values():
        worker.runtime.images.add(IMAGE)
    (directory := home / "shop").mkdir()
    for name in ("Dockerfile", "live.dockerfile", "token"):
        (directory / name).write_text("FROM scratch")
    return directory


async def test_build_options_are_kept_but_read_nothing_outside(tmp_path, autojump_clock, builds, monkeypatch):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        directory = write_directory(cluster, tmp_path)
        deploy, secret = f"deploy {directory}", f"--build-secret id=token,src={directory}/token"
        options = "--dockerfile live.dockerfile --target web --local --build-arg KEY=hunter2"
        await cluster.run(f"{deploy} --name store -n live {options} {secret}")
        await cluster.run(deploy)
        assert builds[1] == builds[0] and builds[0][1].args == {"KEY": "hunter2"}
        assert "hunter2" not in await cluster.run("get app store -n live -o yaml")
        assert "--name store" in await cluster.fail(f"{deploy} --dockerfile Dockerfile", 4)

        (directory / "token").rename(tmp_path / "private")
        (directory / "token").symlink_to(tmp_path / "private")
        assert "pass --build-secret again" in await cluster.fail(deploy, 2)
        monkeypatch.setenv("TOKEN", "1")
        await cluster.run(f"{deploy} --build-secret id=token,env=TOKEN")
        assert "id=token,env=TOKEN" in await cluster.fail(deploy, 2)

        await cluster.run(f"{deploy} --build-secret= --build-arg= --target= --dockerfile= --no-local")
        await cluster.run(deploy)
        last = builds[-1][1]
        assert last.name == "store" and not any((last.secrets, last.args, last.target, last.dockerfile, last.local))


@pytest.fixture
def uploads(monkeypatch):
    """Record the files that each build would upload, and stop there."""

    def prepare(build):
        found.append({each.name for each in build._context.entries if each.isreg()})
        return BuiltImage(IMAGE, (), (), "amd64"), None

    found = []
    monkeypatch.setattr(ImageBuild, "prepare", prepare)
    return found


async def test_former_secret_files_of_a_project_stay_out_of_its_builds(tmp_path, autojump_clock, uploads):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        directory = write_directory(cluster, tmp_path)
        (directory / "config").mkdir()
        for name in ("old.env", "new.env", "config/web.env", "web.env"):
            (directory / name).write_text("A=1")
        public = {"Dockerfile", "live.dockerfile", "compose.yaml", "web.env"}
        web = {"build": {"context": ".", "secrets": ["token"]}, "env_file": ["config/web.env"]}
        line = projects.deploy(directory, {"web": web}, secrets={"token": {"file": "token"}})
        await cluster.run(f"{line} --env-file {directory}/old.env")
        assert uploads[-1] == public | {"new.env"}

        line = projects.deploy(directory, {"web": {"build": "."}})
        await cluster.run(f"{line} --env-file {directory}/new.env")
        assert uploads[-1] == public
        directory = directory.rename(tmp_path / "colleague")
        line = f"deploy {directory} --name shop -n default --env-file /dev/null"
        await cluster.run(line)
        await cluster.run(f"compose -p shop -f {directory}/compose.yaml up -n default --build")
        assert uploads[-2:] == [public, public]

        (directory / ".dockerignore").write_text("!token\n!*.env")
        await cluster.run(line)
        assert uploads[-1] == public | {".dockerignore", "token"}


async def test_former_build_secret_of_a_container_stays_out_of_its_builds(tmp_path, autojump_clock, uploads):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        directory = write_directory(cluster, tmp_path)
        await cluster.run(f"deploy {directory} --build-secret id=token,src={directory}/token")
        await cluster.run("annotate app/shop orchestr8.io/env-files-")  # as an earlier version has left it
        for _ in range(2):
            await cluster.run(f"deploy {directory} --build-secret=")
        assert uploads == [{"Dockerfile", "live.dockerfile"}] * 3


async def test_env_file_of_a_failed_first_release_stays_out_of_later_builds(tmp_path, autojump_clock, uploads):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        directory = write_directory(cluster, tmp_path)
        for name in ("token", ".env"):
            (directory / name).write_text("A=1")
        await cluster.fail(f"deploy {directory} --env-file {directory}/token --release-command 'exit 1'")
        for _ in range(2):
            await cluster.run(f"deploy {directory} --env-file {directory}/.env --release-command ''")
        assert uploads == [{"Dockerfile", "live.dockerfile"}] * 3


async def test_application_is_chosen_only_if_there_is_no_doubt(tmp_path, autojump_clock, builds):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        deploy = f"deploy {write_directory(cluster, tmp_path)}"
        await cluster.run(f"{deploy} -n test")
        next(tmp_path.glob(".cache/orchestr8/deployed-*")).unlink()  # as if another user had deployed this path
        assert "`--name shop -n test`" in await cluster.fail(deploy, 2)
        await cluster.run(f"{deploy} -n live")
        assert "`--name shop -n live` or `--name shop -n test`" in await cluster.fail(deploy, 2)
        await cluster.run(f"annotate namespace test {CLONE_OF}=live")
        for options in ("", "-n default", ""):
            await cluster.run(f"{deploy} {options}")
        assert [namespace for namespace, _ in builds] == ["test", "live", "live", "default", "default"]


async def test_a_viewer_cannot_derive_an_images_name_from_its_build_arguments(tmp_path, autojump_clock):
    owners = []

    def prepare(cluster, monkeypatch):
        owners.append(Owner(cluster, Scenario(1, 1, ()), tmp_path, monkeypatch))

    async def deploy(password, *, has_key=True, options=""):
        """Without the key, the name is what an earlier release has chosen, and what a viewer can compute."""
        with pytest.MonkeyPatch.context() as patch:
            if not has_key:
                patch.setattr("orchestr8.cli.applications.builds.images._fetch_naming_key", lambda _: "")
            result = await cluster.attempt(f"deploy {directory} --name shop --build-arg PASSWORD={password} {options}")
        assert result.exit_code == 0, result.output
        return set(re.findall(r"localhost/default/shop:\w+", result.output))

    async with simulated_cluster(tmp_path, masters=1, prepare=prepare) as cluster:
        version = owners[0].images.new_version("shop")
        directory = owners[0].images.check_out(version, {"Dockerfile": dockerfile(version)})
        for user, role in (("kim", "edit"), ("max", "view")):
            await cluster.run(f"create rolebinding {user} --clusterrole {role} --user {user}")
        (earlier,) = await deploy("old", has_key=False)
        assert await deploy("old") == {earlier}
        (keyed,) = await deploy("new", options="--dry-run -o yaml")
        assert await deploy("new", options="--dry-run -o yaml --as kim") == {keyed}
        (guessed,) = await deploy("new", has_key=False, options="--dry-run -o yaml")
        assert len({earlier, keyed, guessed}) == 3
        await cluster.fail("get --raw /orchestr8/v1/builds/default/key --as max", 5)


async def test_port_comes_from_the_image_after_a_failed_first_build(tmp_path, autojump_clock):
    owners = []

    def prepare(cluster, monkeypatch):
        owners.append(Owner(cluster, Scenario(1, 1, ()), tmp_path, monkeypatch))

    async with simulated_cluster(tmp_path, masters=1, prepare=prepare) as cluster:
        images = owners[0].images
        version = images.new_version("shop")
        directory = images.check_out(version, {"Dockerfile": dockerfile(version), ".env": "TOKEN=hidden"})
        deploy = f"deploy {directory} --name shop"
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(BuildService, "_build", AsyncMock(side_effect=BadRequest("no such package")))
            failed = (await cluster.attempt(f"{deploy} --health-path / --env-file {directory}/.env")).output
        assert "no such package" in failed and "keeps these options" in failed
        await cluster.run(deploy)
        (container,) = cluster.pods("shop-")[0].spec.containers
        assert (container.ports[0].container_port, container.readiness_probe.http_get.path) == (PORT, "/")
        assert owners[0].programs.listeners()[0].spec.env["TOKEN"] == "hidden"
