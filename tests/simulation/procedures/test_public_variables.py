"""The public variables of an application reach each build of a Dockerfile that `deploy` has written."""

from __future__ import annotations

from orchestr8.cli.applications.builds.request import BuiltImage
from tests.simulation.procedures.harness import simulated_cluster

IMAGE = "localhost/built:1"


async def test_later_builds_get_the_current_values(tmp_path, autojump_clock, monkeypatch):
    def prepare_image(_cluster, request):
        builds.append(request.args)
        return BuiltImage(IMAGE, (), (), "amd64"), None

    builds = []
    monkeypatch.setattr("orchestr8.cli.applications.builds.images.prepare_image", prepare_image)
    (directory := tmp_path / "kiosk").mkdir()
    (directory / "package.json").write_text('{"scripts": {"build": "vite build"}, "devDependencies": {"vite": "7"}}')
    (tmp_path / "live.env").write_text("VITE_API=file\nPASSWORD=a\n")
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        for worker in cluster.world.workers.values():
            worker.runtime.images.add(IMAGE)
        deploy = f"deploy {directory}"
        options = f"--env-file {tmp_path}/live.env -e VITE_THEME=dark -e TOKEN=b --build-arg VITE_TITLE=Kiosk"
        await cluster.run(f"{deploy} --write-dockerfile {options}")
        await cluster.run(deploy)
        assert builds == [{"VITE_API": "file", "VITE_THEME": "dark", "VITE_TITLE": "Kiosk"}] * 2
        await cluster.run(f"{deploy} -e VITE_THEME=light")
        await cluster.run(f"{deploy} --build-arg VITE_TITLE=Shop")
        assert builds[-1] == {"VITE_API": "file", "VITE_THEME": "light", "VITE_TITLE": "Shop"}
