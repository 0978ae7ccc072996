"""A namespace's editor who builds images."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.cluster.api import Api
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.images.helpers import finish
from tests.cluster.space import Space, space

_IMAGES = "/apis/orchestr8.io/v1/loadedimages"


class Editor:
    """A user with the role `edit` in one namespace, and a directory to build."""

    def __init__(self, cluster: Cluster, namespace: Space) -> None:
        self.cluster, self.space, name = cluster, namespace, namespace.name
        self.source = cluster.lab.directory / name / "web"
        self.source.mkdir(parents=True)
        self._kubeconfig = self.source.with_name("kubeconfig")
        self._kubeconfig.write_text(
            cluster.masters[0].run([ORCHESTR8, "kubeconfig", f"--user={name}", "-n", name]).stdout
        )
        self._kubeconfig.chmod(0o600)
        self.api = Api(cluster.inside, self._kubeconfig)
        cluster.kubectl("create", "rolebinding", "editor", "--clusterrole=edit", f"--user={name}", "-n", name)
        cluster.kubectl("label", "namespace", name, "pod-security.kubernetes.io/enforce=baseline")

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        command = ["env", f"KUBECONFIG={self._kubeconfig}", ORCHESTR8, *arguments]
        options: dict[str, Any] = {"stdout": -1, "stderr": -2, "text": True}
        return self.cluster.lab.popen_outside(command, **options)

    def cli(self, *arguments: str, code: int = 0) -> str:
        return finish(self.start(*arguments), code)

    def build(self, text: str, code: int = 0) -> str:
        (self.source / "Dockerfile").write_text(text)
        return self.cli("image", "build", str(self.source), "--name=web", code=code)

    def images(self) -> list[dict[str, Any]]:
        prefix = f"localhost/{self.space.name}/"
        return [each for each in self.cluster.api.items(_IMAGES) if each["spec"]["names"][0].startswith(prefix)]


@contextmanager
def editor_of(cluster: Cluster, name: str) -> Iterator[Editor]:
    with space(cluster.api, name) as namespace:
        editor = Editor(cluster, namespace)
        try:
            yield editor
        finally:
            for image in editor.images():
                cluster.api.request("DELETE", f"{_IMAGES}/{image['metadata']['name']}")
