"""The shop's images: a shared layer with this Python, Django and the project, and a small layer for each version."""

from __future__ import annotations

import dataclasses
import marshal
import sys
import sysconfig
from importlib.machinery import SourceFileLoader
from importlib.util import MAGIC_NUMBER
from pathlib import Path

from tests import ROOT
from tests.cluster.data.database_images import Files, read_files, with_libraries
from tests.cluster.lab import images
from tests.support.cluster.django_shop.versions import Version

NAME, TAG, PORT = "django-shop", "stable", 8000
_PYTHON = Path(sys.executable).resolve()
MIGRATE = f"{_PYTHON.name} -m django migrate"
_SERVE = f"{_PYTHON.name} -m gunicorn --preload --bind=:{PORT} django.core.wsgi:get_wsgi_application()"
_LIBRARIES = (ROOT / ".tmp/django").resolve()
_UNUSED_DIRECTORIES = {"contrib", "distutils", "idlelib", "lib2to3", "pydoc_data", "site-packages", "test", "tkinter"}
_BYTECODE_HEADER = MAGIC_NUMBER + bytes(12)


def build_base() -> images.Image:
    assert _LIBRARIES.exists(), "`make .tmp/django` installs it"
    standard, here = Path(sysconfig.get_path("stdlib")), Path(__file__).parent
    programs = [_PYTHON, *standard.glob("lib-dynload/*.so"), *_LIBRARIES.glob("psycopg2/*.so")]
    files = images.busybox_files() | read_files(with_libraries(programs)) | _compile(standard) | _compile(_LIBRARIES)
    files |= {str(each.relative_to(here)): (each.read_bytes(), 0o644) for each in here.glob("app/**/*.*")}
    env = [f"PATH=/bin:{_PYTHON.parent}", f"PYTHONPATH=/app:{_LIBRARIES}", "DJANGO_SETTINGS_MODULE=shop.settings"]
    return images.build(NAME, "base", files, cmd=_SERVE.split(), env=env)


def build_version(base: images.Image, version: Version) -> images.Image:
    """Return the version's image without the blobs of ``base``, which the registry already has."""
    image = images.stack(NAME, TAG, base, [{path: (text.encode(), 0o644) for path, text in version.files().items()}])
    return dataclasses.replace(image, blobs={key: blob for key, blob in image.blobs.items() if key not in base.blobs})


def _compile(root: Path) -> Files:
    """Return the modules as bytecode, so that no container spends its start on compiling them."""
    files = {}
    for path in root.rglob("*.py"):
        if _UNUSED_DIRECTORIES.isdisjoint(path.relative_to(root).parts):
            code = SourceFileLoader(path.stem, str(path)).get_code(path.stem)
            files[str(path.with_suffix(".pyc")).lstrip("/")] = (_BYTECODE_HEADER + marshal.dumps(code), 0o644)
    return files
