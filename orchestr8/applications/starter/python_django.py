"""Make a Django project serve behind the proxy: its host names, static files, migrations, uploads and SQLite."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from typing import NamedTuple

from orchestr8.applications.procfile import RELEASE_LABEL
from orchestr8.applications.starter.project import SourceTree
from orchestr8.applications.starter.python_application import PythonApplication
from orchestr8.applications.starter.python_dependencies import PLAIN_PATH
from orchestr8.applications.starter.python_frameworks import ASGI, DJANGO
from orchestr8.errors import BadRequest

_SETTINGS_MODULE = re.compile(r"""DJANGO_SETTINGS_MODULE["'][\s,=\]]*+["']([A-Za-z0-9_.]++)["']""")
_DEVELOPMENT_SETTINGS = ("base", "dev", "development", "local")
_REQUIRED_VARIABLE = re.compile(
    r"""\b(?:environ\[|(?:env|config|getenv|environ\.get)\()["']([A-Z][A-Z0-9_]*+)["'][])]"""
)

_HOST_SETTINGS = """\
# The proxy sends only the requests for this application's host names, and probes use the pod's address.
ALLOWED_HOSTS = [*globals().get("ALLOWED_HOSTS", ()), "*"]"""
_STATIC_SETTINGS = """\
if not os.path.abspath(globals().get("STATIC_ROOT") or "/").startswith("/app/"):
    STATIC_ROOT = "/app/.static"
if not any(each.startswith(("whitenoise.", "servestatic.")) for each in globals().get("MIDDLEWARE", ())):
    MIDDLEWARE = ["whitenoise.middleware.WhiteNoiseMiddleware", *globals().get("MIDDLEWARE", ())]"""
_SQLITE_SETTINGS = """\
for _each in globals().get("DATABASES", {}).values():
    _file = os.path.abspath(_each.get("NAME") or "/")
    if "sqlite" in _each.get("ENGINE", "") and os.path.dirname(_file) in DIRECTORIES and not os.path.exists(_file):
        _each["NAME"] = f"/data/{os.path.basename(_file)}\""""

_UPLOAD_SETTINGS = """\
import glob, pathlib
_media = pathlib.Path(globals().get("MEDIA_ROOT") or "/").absolute()
if _media.is_relative_to("/app") and not glob.glob(f"{_media}/*"):
    if not any(map(os.path.ismount, [_media, *_media.parents][:-1])):
        MEDIA_ROOT = type(MEDIA_ROOT)("/data/media")"""


class DjangoProject(NamedTuple):
    """``root`` has the management script. ``settings`` is the text of ``settings_file`` and of what it may import."""

    root: str
    settings_module: str
    settings_file: str
    settings: str

    @property
    def manage(self) -> str:
        return f"python {posixpath.join(self.root, 'manage.py')}"

    @property
    def has_static_files(self) -> bool:
        return "contrib.staticfiles" in self.settings and "STATIC_URL" in self.settings

    @property
    def has_database(self) -> bool:
        return bool(re.search(r"(?m)^[ \t]*+DATABASES\b(?! *= *\{\s*+\})", self.settings))

    @property
    def has_local_uploads(self) -> bool:
        return "MEDIA_ROOT" in self.settings and "storages.backends" not in self.settings

    @property
    def collect_command(self) -> str:
        return f"{self.manage} collectstatic --no-input"


def find_django(project: SourceTree) -> DjangoProject | None:
    """Raises BadRequest."""
    found = [
        each for each in project.walk("", 2) if f"/{each}".endswith("/manage.py") and "django" in project.read(each)
    ]
    if not (found := [each for each in found if not each.startswith(("test", "example", "doc"))]):
        return None
    if found[1:] and found[0] != "manage.py":
        raise BadRequest(f"it has both {found[0]} and {found[1]}, so deploy the directory of one of them")
    root = posixpath.dirname(found[0])
    servers = [each for each in project.walk(root, 3) if each.endswith("/wsgi.py")]
    named = filter(None, (_SETTINGS_MODULE.search(project.read(each)) for each in (*servers[:1], found[0])))
    module = next((each[1] for each in named), "")
    package, _, last = module.rpartition(".")
    parent = package if last in _DEVELOPMENT_SETTINGS else module
    for candidate in (f"{parent}.production", f"{parent}.prod", module):
        stems = (posixpath.join(root, each, *candidate.split(".")) for each in ("", "src"))
        file = project.first(*(stem + each for stem in stems for each in (".py", "/__init__.py")))
        if module and PLAIN_PATH.fullmatch(file):
            return DjangoProject(root, candidate, file, _settings_text(project, file))
    raise BadRequest(f"Django's settings were not found, so give DJANGO_SETTINGS_MODULE a default in {found[0]}")


def asgi_application(project: SourceTree, django: DjangoProject) -> PythonApplication | None:
    """Return the application of a project that needs ASGI, as for Channels."""
    if found := re.search(r"""(?m)^ASGI_APPLICATION *= *["']([A-Za-z0-9_.]+)\.(\w+)["']""", django.settings):
        path = posixpath.join(django.root, *found[1].split(".")) + ".py"
        return PythonApplication(DJANGO._replace(server=ASGI), path, found[2]) if project.has(path) else None
    return None


def django_lines(project: SourceTree, django: DjangoProject) -> Iterator[str]:
    """Yield the steps that follow the installation."""
    if "node_modules" in django.settings:
        raise BadRequest("Django's settings use files in node_modules, so have a `build` script bundle or copy them")
    project.warnings.extend(_warnings(project, django))
    has_sqlite = django.has_database and "sqlite" in django.settings
    yield f"ENV DJANGO_SETTINGS_MODULE={django.settings_module}"
    yield f"COPY <<'EOF' /opt/settings.py\n\nimport os\n{_HOST_SETTINGS}"
    if django.has_static_files:
        yield _STATIC_SETTINGS
    if has_sqlite:  # a file in any other directory may be on a volume of the user's
        yield _SQLITE_SETTINGS.replace("DIRECTORIES", repr(sorted({"/app", f"/app/{django.root}".rstrip("/")})))
    if django.has_local_uploads:
        yield _UPLOAD_SETTINGS
    yield f"EOF\nRUN chmod u+w {django.settings_file} && cat /opt/settings.py >> {django.settings_file}"
    if django.has_static_files and "Manifest" in django.settings:
        names = sorted(set(_REQUIRED_VARIABLE.findall(django.settings)) - {"DJANGO_SETTINGS_MODULE"})
        values = "".join(f"{each}={_placeholder(each)} " for each in names)
        yield "# Workers need the manifest too. The server collects the files again, with the real variables."
        yield f"RUN {values}{django.collect_command} || true"
    if has_sqlite or django.has_local_uploads:
        yield "# This volume keeps uploads and a SQLite database. Delete the line if the application has neither."
        yield "VOLUME /data"
    if django.has_database and not re.search(r"(?m)^[^#\n]*\bmigrate\b", project.read("Procfile")):
        yield f'{RELEASE_LABEL}="{django.manage} migrate --no-input"'


def _placeholder(variable: str) -> str:
    if variable.endswith("DATABASE_URL"):
        return "sqlite://"
    return "redis://localhost" if variable.endswith("_URL") else "0"


def _settings_text(project: SourceTree, file: str) -> str:
    directory = posixpath.dirname(file)
    files = [file]
    for each in files:
        imported = re.findall(r"(?m)^[ \t]*+from (?:\w*+\.)*+(\w++) import \*", project.read(each))
        paths = dict.fromkeys(posixpath.join(directory, f"{name}.py") for name in imported)
        files.extend([path for path in paths if path not in files and project.has(path)])
    if "split_settings" in project.read(file) or file.endswith("__init__.py"):
        files.extend(each for each in project.walk(directory, 1) if each.endswith(".py"))
    return re.sub(r"(?m)^[ \t]*+#.*", "", "\n".join(map(project.read, reversed(files))))


def _warnings(project: SourceTree, django: DjangoProject) -> Iterator[str]:
    if re.findall(r"(?m)^DEBUG *= *(\w+)", django.settings)[-1:] == ["True"]:
        yield f"Django shows its settings and code to every visitor while DEBUG is True: change {django.settings_file}"
    if "DATABASE_URL" in project.variables and not re.search(r"(?i)database_url|\.db(?:_url)?\(", django.settings):
        yield f"Django does not read DATABASE_URL: use dj-database-url for DATABASES in {django.settings_file}"
    if re.search(r"\bDYNO\b", django.settings) and "DYNO" not in project.variables:
        yield "Django's settings detect Heroku by the variable DYNO: to use those settings, add `-e DYNO=web`"
    if django.has_local_uploads:
        yield "Django's uploads need a view that serves them, and a --volume if MEDIA_ROOT already has files"
