"""Stand-ins for the official database images, which the tests cannot pull.

They have real servers from Debian and conda-forge. Like the official images, they have the user 999, dash, mawk,
setsid, a UTF-8 locale, time zones, a VOLUME and, for psql, the pager less. The other tools are BusyBox's.
"""

from __future__ import annotations

import functools
import os
import platform
import re
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

from tests.cluster.cluster import Cluster
from tests.cluster.lab import images
from tests.cluster.manifests import container

Files = dict[str, tuple[bytes, int]]

_ROOT = Path(__file__).parents[3]
_REGISTRY = container("")["image"].partition("/")[0]
_POSTGRES_PROGRAMS = (
    "postgres",
    "initdb",
    "pg_basebackup",
    "pg_ctl",
    "psql",
    "pg_dump",
    "pg_dumpall",
    "pg_restore",
    "pg_isready",
    "pg_waldump",
    "pgbench",
)
_EXTENSIONS = ("plpgsql", "citext", "cube", "earthdistance")
_POSTGRES_MODULES = tuple(
    f"{each}.so" for each in (*_EXTENSIONS, "auto_explain", "dict_snowball", "utf8_and_iso8859_1")
)
_VOLUMES = {"postgres": ["/var/lib/postgresql"], "mariadb": ["/var/lib/mysql"], "valkey": []}
_MARIADB_PROGRAMS = (
    "mariadb",
    "mariadb-admin",
    "mariadb-check",
    "mariadb-dump",
    "mariadb-tzinfo-to-sql",
    "mariadb-upgrade",
    "mariadb-install-db",
    "my_print_defaults",
    "resolveip",
)
# A database's pod sets its own command, so the default one serves as an application that stores each request's query.
# It exits at once if CRASH is set. It finishes its open requests on SIGTERM, because a burst of held requests can take
# longer than the proxy waits for them.
_SITE = """test -z "$CRASH"; mkdir /tmp/cgi-bin; cd /tmp; cat >cgi-bin/row <<'END'
#!/bin/sh
echo; psql "$DATABASE_URL" -qc "insert into rows values ($QUERY_STRING)" && echo stored
END
stop() { while netstat -tn | awk '$4 ~ /:8080$/' | grep -q ESTABLISHED; do sleep 0.1; done; exit 0; }
chmod +x cgi-bin/row; trap stop TERM; httpd -f -p 8080 & wait"""
OLD_POSTGRES = max(int(path.name) for path in Path("/usr/lib/postgresql").iterdir())  # Debian's
NEW_POSTGRES = 18  # conda-forge's


@functools.cache
def push(cluster: Cluster, name: str) -> str:
    """Push an image such as ``postgres:18``, ``mariadb:1`` or ``valkey:1`` to the lab's registry. Return its name."""
    cluster.workers[0].run([sys.executable, "-m", __name__, name], cwd=str(_ROOT), timeout_seconds=300)
    return f"{_REGISTRY}/{name}"


def build(name: str) -> images.Image:
    engine, _, tag = name.partition(":")
    files, path = _postgres(int(tag)) if engine == "postgres" else _mariadb() if engine == "mariadb" else _valkey()
    base = images.busybox_files()
    user = "mysql" if engine == "mariadb" else engine
    files["etc/passwd"] = (base["etc/passwd"][0] + f"{user}:x:999:999::/tmp:/bin/sh\n".encode(), 0o644)
    if name == f"postgres:{OLD_POSTGRES}":  # lets a test choose a setting with which only the old version starts
        files["etc/group"] = (base["etc/group"][0] + b"postgres:x:999:\n", 0o644)
    tools = {"sh": "dash", "awk": "mawk", "setsid": "setsid"} | ({"less": "less"} if engine == "postgres" else {})
    zones = (Path("/usr/share/zoneinfo", each) for each in ("UTC", "Europe/Berlin"))
    programs = with_libraries([Path("/usr/bin", each) for each in tools.values()])
    files |= read_files([*programs, *zones, *Path("/usr/lib/locale/C.utf8").rglob("*")])
    files |= {f"usr/local/bin/{name}": files.pop(f"usr/bin/{each}") for name, each in tools.items()}
    env = [f"PATH=/usr/local/bin:/bin:{path}", "LANG=C.UTF-8", "PAGER=less"]
    return images.build(engine, tag, base | files, cmd=["/bin/sh", "-ec", _SITE], env=env, volumes=_VOLUMES[engine])


def _postgres(version: int) -> tuple[Files, str]:
    """Only the old version has the extension pgcrypto, which lets a test provoke a refused upgrade."""
    if version == OLD_POSTGRES:
        root, shared = Path(f"/usr/lib/postgresql/{version}"), Path(f"/usr/share/postgresql/{version}")
        data = [*(each for each in shared.rglob("*") if "man" not in each.parts), Path("/usr/share/zoneinfo/UTC")]
        modules = (*_POSTGRES_MODULES, "pgcrypto.so")
    else:
        root, modules = (_ROOT / ".tmp/postgresql").resolve(), _POSTGRES_MODULES
        patterns = (
            "*.*",
            *(f"extension/{each}*" for each in _EXTENSIONS),
            "timezonesets/*",
            "tsearch_data/*",
            "zoneinfo/UTC",
        )
        data = [each for pattern in patterns for each in (root / "share").glob(pattern)]
    programs = [*(root / "bin" / each for each in _POSTGRES_PROGRAMS), *(root / "lib" / each for each in modules)]
    return read_files([*with_libraries(programs), *data]), f"{root}/bin"


def _mariadb() -> tuple[Files, str]:
    root = (_ROOT / ".tmp/mariadb").resolve()
    programs = [root / "usr/sbin/mariadbd", *(root / "usr/bin" / each for each in _MARIADB_PROGRAMS)]
    backup = (_ROOT / ".tmp/mariadb-backup").resolve()
    programs.append(backup / "usr/bin/mariadb-backup")
    data = [
        each for pattern in ("m*/*.sql", "m*/english/*", "m*/charsets/*") for each in root.glob(f"usr/share/{pattern}")
    ]
    files = read_files([*with_libraries(programs, f"{root}/usr/lib/{platform.machine()}-linux-gnu"), *data])
    files = {name.removeprefix(f"{root}/"[1:]).removeprefix(f"{backup}/"[1:]): file for name, file in files.items()}
    return files, "/usr/bin:/usr/sbin"


def _valkey() -> tuple[Files, str]:
    root = (_ROOT / ".tmp/valkey-server").resolve()
    return read_files(with_libraries([root / "bin/valkey-server", root / "bin/valkey-cli"])), f"{root}/bin"


def with_libraries(programs: list[Path], library_path: str = "") -> list[Path]:
    binaries = [each for each in programs if not each.read_bytes().startswith(b"#!")]
    env = {"LD_LIBRARY_PATH": library_path}
    linked = subprocess.run(["/usr/bin/ldd", *binaries], capture_output=True, text=True, check=True, env=env).stdout
    return [*programs, *(Path(os.path.normpath(each)) for each in re.findall(r"(/\S+) \(0x", linked))]


def read_files(paths: Iterable[Path]) -> Files:
    return {str(path).lstrip("/"): (path.read_bytes(), 0o755) for path in set(paths) if path.is_file()}


if __name__ == "__main__":
    images.push(build(sys.argv[1]), _REGISTRY)
