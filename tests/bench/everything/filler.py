"""Multiply the fleet's applications, data, history and log lines, with filler that is quick to create."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

from tests.bench.objects import CONFIG_MAPS
from tests.cluster.lab import images
from tests.cluster.lab.lab import REGISTRY, REGISTRY_HOST
from tests.cluster.manifests import config_map
from tests.fleet.fleet import Fleet

FACTOR = 10
WEB, WEB2 = f"{REGISTRY}/site:1", f"{REGISTRY}/site:2"
# A new fleet has hardly any history or logs, so it first gets about a day's worth.
_CHANGES, _LOG_LINES, _REQUESTS = 300, 10_000, 100
_CHANGED_OBJECTS, _THREADS = 20, 4
_COPY_FILES = "cd {path}; tar -cf /tmp/all .; for n in $(seq {copies}); do mkdir $n; tar -C $n -xf /tmp/all; done"
_ROW_BYTES = 200
_FILL_POSTGRES = f"""create table filler as select n, repeat(md5(n::text), 5) as words
from generate_series(1, {FACTOR - 1} * pg_database_size(current_database()) / {_ROW_BYTES}) as n"""
_FILL_MARIADB = f"""set @rows = (select {FACTOR - 1} * sum(data_length + index_length) div {_ROW_BYTES}
from information_schema.tables where table_schema = database());
execute immediate concat('create table filler as select seq, repeat(md5(seq), 5) as words from seq_1_to_', @rows)"""


def push_images(fleet: Fleet) -> None:
    """The lab's own web server ignores SIGTERM, which would add the grace period to each command that stops it."""
    command = ["sh", "-c", "trap exit TERM; httpd -f -p 8080 -h /www & wait"]
    for each in (images.web(), images.web2()):
        images.push(
            images.stack("site", each.tag, each, [], cmd=command), f"{fleet.cluster.lab[REGISTRY_HOST].ip}:5000"
        )


def add_days(fleet: Fleet, days: int) -> None:
    """Add changes to the history and the audit logs, and lines to the logs of the blog and of the proxy."""
    api, blog = fleet.cluster.api, fleet["blog"]
    line = "level=info order & was paid by a customer from the usual address"
    blog.run(f"exec app/blog -- sh -c 'seq {days * _LOG_LINES} | sed \"s/.*/{line}/\" >/proc/1/fd/1'", quiet=True)

    def change(number: int) -> None:
        name = f"filler-{number % _CHANGED_OBJECTS}"
        path, body = f"{CONFIG_MAPS}/{name}?fieldManager=filler", config_map(name, number=str(number))
        api.request("PATCH", path, body, media_type="application/apply-patch+yaml")

    with ThreadPoolExecutor(_THREADS) as threads:
        list(threads.map(change, range(days * _CHANGES)))
        list(threads.map(blog.get, ["/wp-includes/css/dashicons.css"] * days * _REQUESTS))


def multiply(fleet: Fleet) -> None:
    """Grow a fleet that has had one day."""
    add_days(fleet, FACTOR - 1)
    for name, path in (("blog", "/var/www/html"), ("bakery", "/app/media")):
        fleet[name].run(f"exec app/{name} -- sh -ec '{_COPY_FILES.format(path=path, copies=FACTOR - 1)}'", quiet=True)
    fleet.shell(f'orchestr8 database shell db <<<"{_FILL_POSTGRES}"', quiet=True)
    fleet.shell(f'orchestr8 database shell blog-db <<<"{_FILL_MARIADB}"', quiet=True)

    def deploy(number: int) -> None:
        options = f"--name filler-{number} --port 8080 --host filler-{number}.example.test"
        fleet.shell(f"orchestr8 deploy --image {WEB} {options}", quiet=True)

    with ThreadPoolExecutor(_THREADS) as threads:
        list(threads.map(deploy, range((FACTOR - 1) * len(fleet.applications))))
