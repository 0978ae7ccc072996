"""Tests of `orchestr8 example` and the built-in image that it uses."""

from __future__ import annotations

import io
import json
import os
import subprocess
import tarfile
from pathlib import Path

import yaml
from click.testing import CliRunner

from orchestr8.api import kinds
from orchestr8.cli.main import main
from orchestr8.worker.agent.host import builtin_images


def test_example_uses_the_built_in_image() -> None:
    text = CliRunner().invoke(main, ["example"]).output
    deployment, service = yaml.safe_load_all(text)
    (container,) = deployment["spec"]["template"]["spec"]["containers"]
    assert (container["image"], container["imagePullPolicy"]) == (builtin_images.EXAMPLE_IMAGE, "Never")
    assert {each["kind"] for each in (deployment, service)} <= {kind.kind for kind in kinds.KINDS}


def test_example_image_is_self_contained(tmp_path: Path) -> None:
    """The server must load using only the image's files and environment."""
    with tarfile.open(fileobj=io.BytesIO(builtin_images.example_image(builtin_images.EXAMPLE_IMAGE))) as image:
        described = json.load(image.extractfile("config.json") or io.BytesIO())["config"]
        with tarfile.open(fileobj=image.extractfile("layer.tar")) as layer:
            layer.extraction_filter = lambda member, _: member  # Python 3.11.2 has no argument for it
            layer.extractall(tmp_path)
    environment = dict(pair.split("=", 1) for pair in described["Env"])
    home = tmp_path / environment["PYTHONHOME"].lstrip("/")
    program = tmp_path / described["Cmd"][0].lstrip("/")
    libraries = {str(file.parent) for file in tmp_path.rglob("*.so*")}
    asked = (tmp_path / "server.py").read_text().partition("if __name__")[0] + "print(sys.prefix, Answer.__name__)"
    done = subprocess.run(
        [program, "-S", "-c", asked],
        env={"PYTHONHOME": str(home), "LD_LIBRARY_PATH": os.pathsep.join(libraries), "PYTHONDONTWRITEBYTECODE": "1"},
        capture_output=True,
        text=True,
    )
    assert done.stdout.split() == [str(home), "Answer"], done.stderr
