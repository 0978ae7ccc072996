"""The recognized Python frameworks. To add one, add a row here and a project to the starter tool in tests/tools."""

from __future__ import annotations

from typing import NamedTuple


class PythonServer(NamedTuple):
    """Commands for an application object and for a function that returns one. They may use {module}, {name}, {path}."""

    command: str
    factory_command: str = ""


class PythonFramework(NamedTuple):
    """``constructors`` create the application. Without any, it is a script that contains ``script_marker``."""

    name: str
    server: PythonServer
    constructors: tuple[str, ...] = ()
    script_marker: str = ""


_GUNICORN = "gunicorn --bind :$PORT"
_UVICORN = "uvicorn --host 0.0.0.0 --port $PORT"
_WSGI = PythonServer(f"{_GUNICORN} --threads 4 {{module}}:{{name}}", f"{_GUNICORN} --threads 4 '{{module}}:{{name}}()'")
ASGI = PythonServer(f"{_UVICORN} {{module}}:{{name}}", f"{_UVICORN} --factory {{module}}:{{name}}")
_AIOHTTP = f"{_GUNICORN} --worker-class aiohttp.GunicornWebWorker"
_STREAMLIT = "streamlit run {path} --server.port $PORT --server.headless true --server.fileWatcherType none"

DJANGO = PythonFramework("Django", _WSGI, ("get_wsgi_application",))
FRAMEWORKS = (
    DJANGO,
    PythonFramework("Flask", _WSGI, ("Flask",)),
    PythonFramework("Bottle", _WSGI, ("Bottle",)),
    PythonFramework("Falcon", _WSGI, ("falcon.App",)),
    PythonFramework("FastAPI", ASGI, ("FastAPI",)),
    PythonFramework("Starlette", ASGI, ("Starlette",)),
    PythonFramework("Litestar", ASGI, ("Litestar",)),
    PythonFramework("Quart", ASGI, ("Quart",)),
    PythonFramework("Sanic", ASGI, ("Sanic",)),
    PythonFramework("FastHTML", ASGI, ("fast_app", "FastHTML")),
    PythonFramework("aiohttp", PythonServer(f"{_AIOHTTP} {{module}}:{{name}}"), ("web.Application",)),
    PythonFramework("Streamlit", PythonServer(_STREAMLIT), script_marker="import streamlit"),
)
# The programs of a start command that a project often leaves out of its dependencies.
SERVER_LIBRARIES = {"gunicorn": "gunicorn", "uvicorn": "uvicorn wsproto"}  # wsproto serves WebSockets
