"""Script for a release's bundled Python that exercises everything host-dependent and prints the results as JSON.

It runs in a chroot that has only a loopback interface, and whose resolv.conf points to 127.0.0.1.
"""

import ctypes
import importlib
import json
import pkgutil
import socket
import sqlite3
import ssl
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

import dns.message
import dns.rrset
import trio

import orchestr8
from orchestr8.backup.sqlite.databases import DatabaseCollection
from orchestr8.release import file, keys, tree


def answer_names(server: socket.socket) -> None:
    while True:
        asked, client = server.recvfrom(512)
        response = dns.message.make_response(dns.message.from_wire(asked))
        response.answer.append(dns.rrset.from_text(response.question[0].name, 1, "IN", "A", "127.0.0.9"))
        server.sendto(response.to_wire(), client)


def count_sound_databases() -> int:
    with tempfile.TemporaryDirectory(dir="/var/cache") as data, tempfile.TemporaryDirectory(dir="/var/cache") as work:
        sqlite3.connect(Path(data, "app.db")).executescript("create table t(k)")
        databases = DatabaseCollection(Path(work), 0)
        databases.add_tree(Path(data), lambda: None)
        return trio.run(databases.check).sound_count


if __name__ == "__main__":
    root = tree.running_tree()
    for module in pkgutil.walk_packages(orchestr8.__path__, "orchestr8."):
        importlib.import_module(module.name)
    for extension in (root / tree.PACKAGES).rglob("*.so"):
        name = str(extension.relative_to(root / tree.PACKAGES)).removeprefix("lib-dynload/").partition(".")[0]
        if name.startswith("Crypto/"):  # pycryptodome's libraries are not Python modules
            ctypes.CDLL(str(extension))
        else:
            importlib.import_module(name.replace("/", "."))
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 53))
        threading.Thread(target=answer_names, args=[server], daemon=True).start()
        addresses = [socket.gethostbyname(name) for name in ("in-hosts", "in-dns.example")]
    mapped = {line.split()[-1] for line in Path("/proc/self/maps").read_text().splitlines() if ".so" in line}
    found = {
        "addresses": addresses,
        "authorities": len(ssl.create_default_context().get_ca_certs()) > 50,
        "libraries of the host": sorted(path for path in mapped if not path.startswith(str(root))),
        "sound databases": count_sound_databases(),
        "child": subprocess.check_output([sys.executable, "-m", "orchestr8", "--version"], text=True).split()[-1],
        "file": file.load(tree.running_file(), keys.trusted_keys()).manifest.version,
    }
    print(json.dumps(found))
