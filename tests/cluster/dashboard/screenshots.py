"""Generate docs/images/ for `make screenshots` from a real cluster with a small, partly broken shop. Needs root."""

from __future__ import annotations

import math
import os
import random
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from playwright.sync_api import expect

from tests.cluster.api import until
from tests.cluster.cluster import API_PORT, Cluster
from tests.cluster.dashboard.browser import DESKTOP, PHONE, TMP, Tab, chromium, new_profile
from tests.cluster.dashboard.people import SHOP, login_link
from tests.cluster.dashboard.workload_pages import secret_variable
from tests.cluster.ingress.asking import ask
from tests.cluster.lab import Lab, images, registry
from tests.cluster.lab.inside import entered
from tests.cluster.lab.lab import REGISTRY_HOST
from tests.cluster.manifests import container, deployment, service, web_container
from tests.cluster.space import Space
from tests.cluster.volumes.objects import claim, mount, of_claim, secret
from tests.support.backup.servers import Garage

IMAGES = Path(__file__).parents[3] / "docs/images"
# Maps each file name to its page and colour scheme.
PAGES = {
    "application": ("apps/default/blog?namespace=default", "light"),
    "applications": ("apps?namespace=default", "light"),
    "problems": ("problems?namespace=", "light"),
    "workloads": ("workloads?namespace=shop", "light"),
    "workload": ("workloads/shop/deployment/web", "dark"),
    "logs": ("logs/shop/deployment/orders", "dark"),
    "nodes": ("nodes", "light"),
    "masters": ("masters", "light"),
}
_TRAFFIC_MINUTES = 11  # the shortest axis of a graph has twelve
_ORDERS = 'trap "exit 0" TERM; while sleep 1; do echo "INFO order $RANDOM paid, $((RANDOM % 9 + 1)) items"; done'
_MAILER = "echo 'INFO starting mailer 2.4.1'; echo 'ERROR cannot reach smtp.shop.example:587'; exit 1"
# Pages use the system font, and the default font of a minimal Debian does not look like a typical desktop.
_FONTS = f"""<fontconfig><dir>{TMP}/fonts</dir><dir>/usr/share/fonts</dir><cachedir>{TMP}/fonts/cache</cachedir>
<match><test name="family" compare="contains"><string>mono</string></test>
  <edit name="family" mode="assign" binding="strong"><string>DejaVu Sans Mono</string></edit></match>
<match><edit name="family" mode="append" binding="strong"><string>Inter</string></edit></match></fontconfig>"""


def main() -> None:
    masters, workers = ("m1", "m2", "m3"), ("w1", "w2")
    (fonts := TMP / "fonts.conf").write_text(_FONTS)
    os.environ["FONTCONFIG_FILE"] = str(fonts)
    with (
        Lab(hosts=(*masters, *workers), registry=True) as lab,
        Cluster(lab, masters, workers) as cluster,
        tempfile.TemporaryDirectory() as bucket,
        Garage(Path(bucket), lab) as garage,
    ):
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        _set_backup_target(cluster, garage)
        _deploy_the_blog(cluster)
        with ThreadPoolExecutor(1) as thread:
            visits = thread.submit(_visit_the_blog, cluster)
            _deploy_applications(cluster)
            _open_the_shop(cluster)
            visits.result()
        with chromium(entered(lab.segment)) as browser:
            link = login_link(cluster.api, f"https://{lab['m1'].ip}:{API_PORT}", "problems")
            tab = Tab(new_profile(browser, device_scale_factor=1.5), link)
            tab.page.set_viewport_size(DESKTOP)
            for name in ("mailer", "search", "orders", "wiki"):
                expect(tab.page.locator(".problem", has_text=name).first).to_be_visible(timeout=120_000)
            for name, (page, colours) in PAGES.items():
                tab.page.emulate_media(color_scheme=colours)
                tab.go(page)
                expect(tab.page.locator("main")).not_to_contain_text("Loading…")
                tab.page.wait_for_timeout(1_500)  # for content that renders late; no assertion depends on it
                tab.page.screenshot(path=IMAGES / f"{name}.png", caret="initial")
            with tab.resized(PHONE):
                tab.go("workloads")
                tab.page.screenshot(path=IMAGES / "phone.png", caret="initial")
            assert not tab.errors, tab.errors


def _set_backup_target(cluster: Cluster, garage: Garage) -> None:
    keys = (f"--from-literal={name}={value}" for name, value in garage.credentials.items())
    cluster.cli("create", "secret", "generic", "backup-keys", *keys)
    cluster.cli("backup", "target", "set", garage.address, "--secret=backup-keys", timeout_seconds=180)


def _deploy_the_blog(cluster: Cluster) -> None:
    address = f"{cluster.lab[REGISTRY_HOST].ip}:{registry.REGISTRY.partition(':')[2]}"
    with entered(cluster.lab.segment):
        for tag in ("1.0", "1.1", "1.2"):
            layer = {"version": (tag.encode(), 0o644)}
            images.push(images.stack("blog", tag, images.web(), [layer]), address)
    site = ("--name=blog", "--port=8080", "--host=blog.example.org", "--host=www.example.org", "--volume=/data")
    cluster.cli("deploy", f"--image={registry.REGISTRY}/blog:1.0", *site, timeout_seconds=180)


def _deploy_applications(cluster: Cluster) -> None:
    for name, image, *options in (
        ("docs", registry.WEB2, "--replicas=2"),
        ("wiki", registry.WEB),
    ):
        site = (f"--name={name}", "--port=8080", f"--host={name}.example.org")
        cluster.cli("deploy", f"--image={image}", *site, *options, timeout_seconds=180)
    cluster.cli("set", "image", "deployment/wiki", f"wiki={registry.REGISTRY}/wiki:2.0")


def _visit_the_blog(cluster: Cluster) -> None:
    """Fill the graphs with real requests, uploads and two releases. A POST gets a 501 from this server."""
    host, rng, started = "blog.example.org", random.Random(1), time.monotonic()
    trust = until(
        "the blog has a certificate", lambda: cluster.cli("certificate", "ingress-ca", host, check=False), holds=bool
    )
    releases = {3: f"{registry.REGISTRY}/blog:1.1", 7: f"{registry.REGISTRY}/blog:1.2"}
    for minute in range(_TRAFFIC_MINUTES):
        if minute in releases:
            cluster.cli("deploy", "--name=blog", f"--image={releases[minute]}", timeout_seconds=180)
        upload = f"head -c {rng.randint(1, 6) << 20} /dev/urandom >/data/{minute}"
        cluster.cli("exec", "app/blog", "--", "sh", "-c", upload)
        if minute == _TRAFFIC_MINUTES - 2:
            cluster.cli("volume", "backup", "blog-data", timeout_seconds=180)
        per_second = 3 + 2 * math.sin(minute / 2.5 - 1) + rng.random()
        with entered(cluster.lab.segment):
            while time.monotonic() < started + 60 * (minute + 1):
                fails = 3 <= minute < 7 and rng.random() < 0.012
                method, path = ("POST", "/index.html") if fails else ("GET", rng.choice(("/", "/cgi-bin/who")))
                ask(rng.choice(cluster.workers).ip, host, path, trust=trust, method=method)
                time.sleep(rng.expovariate(per_second))


def _open_the_shop(cluster: Cluster) -> None:
    cluster.cli("create", "namespace", SHOP)
    shop = Space(cluster.api, SHOP)
    variables = [{"name": "DATABASE_HOST", "value": "db"}, secret_variable("DATABASE_PASSWORD", "db", "password")]
    web = web_container(env=variables, volumeMounts=[mount("uploads", "/srv/uploads")])
    for each in (
        secret("db", password="example"),
        claim("uploads", "1Gi"),
        deployment("web", replicas=3, containers=[web], volumes=[of_claim("uploads")]),
        service("web"),
        deployment("orders", replicas=2, containers=[container(_ORDERS)]),
        deployment("mailer", replicas=1, containers=[container(_MAILER)]),
        deployment("search", replicas=2, containers=[web_container(resources={"requests": {"memory": "96Gi"}})]),
    ):
        shop.create_with_retry(each)
    shop.live_pods("web", 3, seconds=120)
    cluster.cli("expose", "deployment/web", "--host=shop.example.org", "-n", SHOP, timeout_seconds=180)
    cluster.cli("set", "env", "deployment/web", "SALE=autumn", "-n", SHOP)
    cluster.cli("rollout", "status", "deployment/web", "-n", SHOP, timeout_seconds=180)
    cluster.cli("set", "image", "deployment/orders", f"main={registry.REGISTRY}/orders:2.0", "-n", SHOP)


if __name__ == "__main__":
    main()
