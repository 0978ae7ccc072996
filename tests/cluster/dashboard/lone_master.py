"""Run one real master on 127.0.0.1, without a lab or workers, to view and measure pages."""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.cluster.api import Api, until
from tests.cluster.cluster import ORCHESTR8
from tests.cluster.dashboard.people import KUBECONFIG_OPTIONS, MEMBER_BINDING, SHOP
from tests.cluster.space import Space
from tests.support.ports import free_port


class LoneMaster:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.pid = 0
        port, rpc_port = free_port(), free_port()
        self.rpc_address = f"127.0.0.1:{rpc_port}"
        self.server = f"https://127.0.0.1:{port}"
        self.environment = {
            "HOME": str(directory),
            "KUBECONFIG": str(directory / "admin"),
            "ORCHESTR8_MASTER_API_PORT": str(port),
            "ORCHESTR8_MASTER_RPC_PORT": str(rpc_port),
            "ORCHESTR8_MASTER_LISTEN": "127.0.0.1",
        }
        self.config = f"--config={directory}/master.toml"

    def cli(self, *arguments: str) -> str:
        return subprocess.run(
            [ORCHESTR8, *arguments], env=self.environment, check=True, stdout=subprocess.PIPE, text=True
        ).stdout

    def api(self, who: str = "admin") -> Api:
        if not (file := self.directory / who).exists():
            self.cli("kubeconfig", self.config, *KUBECONFIG_OPTIONS[who], "-o", str(file))
        return Api(lambda function, *arguments: function(*arguments), file)


@contextmanager
def lone_master() -> Iterator[LoneMaster]:
    """Yield a master that has the namespace "shop" and the role binding of "member"."""
    with tempfile.TemporaryDirectory() as directory, (Path(directory) / "log").open("w") as log:
        master = LoneMaster(Path(directory))
        where = ("--name=m1", "--address=127.0.0.1", f"--data-dir={directory}/data", master.config)
        master.cli("master", "init", "--no-start", "--no-tokens", *where)
        with subprocess.Popen([ORCHESTR8, "master", master.config], env=master.environment, stderr=log) as process:
            try:
                api = master.api()
                until("the master is ready", lambda: api.get("/api/v1/namespaces/default"), holds=bool, seconds=90)
                api.request("POST", "/api/v1/namespaces", {"metadata": {"name": SHOP}}, timeout_seconds=20)
                Space(api, SHOP).create_with_retry(MEMBER_BINDING)
                master.pid = process.pid
                yield master
            finally:
                process.terminate()
