"""Deploys and rollbacks of an application with a volume, a database and a host name.

Each command includes the pull of its image's one new layer. The proxy must answer with the right version as soon as the
command has returned.
"""

from __future__ import annotations

import ssl

import httpx

from tests.bench.everyday.bench import Bench, timed
from tests.bench.figures import Figure
from tests.cluster.data import database_images
from tests.cluster.lab import images
from tests.cluster.lab.lab import REGISTRY, REGISTRY_HOST
from tests.support.cluster.planned_work.shop import Shop, build_shop_image

_TARGET_SECONDS = 1.3
_OPTIONS = ("--port=8080", "--database=db", "--volume=/data:64Mi", "--env=BATCH_MS=1")


def measure(bench: Bench, rounds: int) -> list[Figure]:
    shop, first, later, back = bench.create_shop("releases"), [], [], []
    base = build_shop_image(database_images.build(f"postgres:{database_images.OLD_POSTGRES}"))
    for index in range(rounds):
        name, old, new = f"shop{index}", f"{index}.1", f"{index}.2"
        first.append(timed(shop.cli, *_deploy_command(shop, base, name, old), *_OPTIONS, f"--host={name}.lab"))
        _check_version(shop, name, old)
        later.append(timed(shop.cli, *_deploy_command(shop, base, name, new)))
        _check_version(shop, name, new)
        back.append(timed(shop.cli, "rollback", f"app/{name}", "--yes", "--wait"))
        _check_version(shop, name, old)
    rows = {"first deploy of an image": first, "new image, with a volume": later, "`rollback --wait`": back}
    return [bench.figure(name, seconds, _TARGET_SECONDS) for name, seconds in rows.items()]


def _deploy_command(shop: Shop, base: images.Image, name: str, version: str) -> list[str]:
    """Push an image that responds with ``version``, and return the command that deploys it."""
    layer = {"version": (version.encode(), 0o644)}
    image = images.stack("shop", version, base, [layer], cmd=["env", f"VERSION={version}", "shop"])
    images.push(image, f"{shop.cluster.lab[REGISTRY_HOST].ip}:{REGISTRY.partition(':')[2]}")
    return ["deploy", f"--name={name}", f"--image={REGISTRY}/shop:{version}"]


def _check_version(shop: Shop, name: str, version: str) -> None:
    tls, host = ssl.create_default_context(), f"{name}.lab"
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    with httpx.Client(verify=tls, trust_env=False) as client:
        response = client.get(f"https://{shop.address}/", headers={"Host": host}, extensions={"sni_hostname": host})
    assert (response.status_code, response.text) == (200, version)
