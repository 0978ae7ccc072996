"""An image's VOLUME keeps a site's writes through every entrance, and among other actions."""

from __future__ import annotations

from functools import partial

import msgspec
import pytest

from tests.simulation import steady
from tests.simulation.combinations import entrances, images
from tests.simulation.combinations.programs import DATABASE, OK
from tests.simulation.combinations.run import check, owned_cluster
from tests.simulation.combinations.scenario import Scenario
from tests.simulation.combinations.sites import NAMESPACE, Site
from tests.support.seeds import FIRST_SEED

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("entrance", [entrances.deploy_directory, entrances.push])
def test_a_built_image_keeps_its_writes_without_an_option(entrance, tmp_path, inline_threads, monkeypatch):
    async def release_twice():
        async with owned_cluster(Scenario(FIRST_SEED, 2, ()), tmp_path, 1) as owner:
            site = Site("shop", NAMESPACE, has_volume=False)
            await owner.cluster.run(f"database create postgres {DATABASE} --storage-class disk")
            for write in ("first", "second"):
                report = await entrance(owner, site, owner.images.new_version("shop", "", "adds"))
                assert report.has_succeeded, report.text
                request = partial(owner.proxies.request, owner.proxies.running()[0], site.host, write)
                assert await request() == OK
            assert owner.read("shop") == ["first", "second"]

    monkeypatch.setattr(images, "_DETAILS", msgspec.structs.replace(images._DETAILS, volumes=("/data",)))
    steady.run(release_twice, FIRST_SEED)


@pytest.mark.parametrize("kind", ["nested", "ephemeral"])
def test_no_write_is_lost(kind):
    check(Scenario.parse(f"seed=1 copy=2; 0s declare-volume {kind}; 4s move shop; 30s deploy shop good"))
