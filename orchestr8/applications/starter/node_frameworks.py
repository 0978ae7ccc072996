"""The Node.js frameworks. To support another, add a row to FRAMEWORKS: see docs/development/contributing.md."""

from __future__ import annotations

import re
from typing import NamedTuple


class NodeFramework(NamedTuple):
    """One way to use a framework. The first row applies whose ``package`` is a dependency and whose ``when`` is found.

    ``when`` searches the build script and the ``configs``, which are file names without their suffix. The row then
    gives a ``site``, a ``server`` or a ``refusal``. `{out}` stands for ``out``, or for the value that ``out_setting``
    finds in the same text. A project's own start script takes precedence, unless it runs a development server or
    starts with ``replaces``.
    """

    package: str
    build: str = ""  # for a project without a build script
    configs: tuple[str, ...] = ()
    when: re.Pattern[str] = re.compile("")
    site: str = ""  # the directory for nginx
    is_single_page: bool = False  # every unknown path gets the front page
    server: str = ""
    refusal: str = ""
    replaces: str = ""
    out: str = ""
    out_setting: re.Pattern[str] | None = None
    base_setting: re.Pattern[str] | None = None  # of the path below which a site expects to be served
    public: tuple[str, ...] = ()  # the prefixes of the variables that the build may give to browsers
    variables: str = ""  # for the build and the server
    adds: str = (
        ""  # a package that the row needs and the project may lack; `{next}` is the framework's major version + 3
    )


def _setting(first: str, second: str = "") -> re.Pattern[str]:
    """Find the value of a property or of a command's option."""
    name = f"{re.escape(first)}|{re.escape(second or first)}"
    return re.compile(rf"""(?<![\w.])(?:{name})"?: *+(?P<code>.{{1,200}})|--(?:{name})[= ]["']?(?P<word>[^\s"']+)""")


_PLATFORM = "it is configured for another hosting platform, so switch to the framework's adapter or preset for Node.js"
_NITRO_SERVER = "node .output/server/index.mjs"
_OTHER_PRESET = re.compile(r"""\bpreset: *["'](?!node|static)""")
_VITE = NodeFramework(
    "vite",
    "vite build",
    ("vite.config",),
    out="dist",
    out_setting=_setting("outDir"),
    base_setting=_setting("base"),
    public=("VITE_",),
)
_NEXT = NodeFramework(
    "next", "next build", ("next.config",), base_setting=_setting("basePath"), public=("NEXT_PUBLIC_",)
)
_NUXT = NodeFramework("nuxt", "nuxt build", ("nuxt.config",), public=("NUXT_PUBLIC_", "VITE_"))
_ASTRO = _VITE._replace(package="astro", build="astro build", configs=("astro.config",), public=("PUBLIC_",))
_SVELTE = _VITE._replace(
    package="@sveltejs/kit",
    configs=("svelte.config", "vite.config"),
    out="build",
    out_setting=_setting("out", "pages"),
    public=("PUBLIC_", "VITE_"),
)
_ROUTER = _VITE._replace(
    package="@react-router/dev",
    build="react-router build",
    configs=("react-router.config", "vite.config"),
    out="build",
    out_setting=_setting("buildDirectory"),
)
_REMIX = _ROUTER._replace(package="@remix-run/dev", build="remix vite:build")
_NO_RENDERING = re.compile(r"\bssr: *false")
_ANGULAR = NodeFramework("@angular/cli", "ng build", ("angular",), base_setting=_setting("baseHref", "base-href"))

FRAMEWORKS = (
    _NEXT._replace(
        when=re.compile(r"""\boutput: *["']export|\bnext export"""),
        site="{out}",
        out="out",
        out_setting=_setting("distDir"),
        replaces="next start",
    ),
    _NEXT._replace(server="next start"),
    _NUXT._replace(when=_OTHER_PRESET, refusal=_PLATFORM),
    _NUXT._replace(when=re.compile(r"""\bnux[ti] generate|\bpreset: *["']static"""), site=".output/public"),
    _NUXT._replace(server=_NITRO_SERVER, replaces="nuxt preview"),
    _ASTRO._replace(when=re.compile(r"""\bmode: *["']standalone"""), server="node {out}/server/entry.mjs"),
    _ASTRO._replace(
        when=re.compile(r"""\badapter\b|\boutput: *["'](?:server|hybrid)"""),
        refusal="it renders on a server, but not with Astro's standalone Node.js adapter, so run `npx astro add node`",
    ),
    _ASTRO._replace(site="{out}"),
    _SVELTE._replace(when=re.compile("/adapter-static"), site="{out}"),
    _SVELTE._replace(when=re.compile("/adapter-node"), server="node {out}"),
    _SVELTE._replace(  # the variable makes adapter-auto choose adapter-node
        when=re.compile("/adapter-auto"),
        server="node build",
        variables="GCP_BUILDPACKS=1",
        adds="@sveltejs/adapter-node@{next}",
    ),
    _SVELTE._replace(refusal=_PLATFORM),
    _ROUTER._replace(when=_NO_RENDERING, site="{out}/client", is_single_page=True, replaces="react-router-serve"),
    _ROUTER._replace(server="react-router-serve {out}/server/index.js"),
    _REMIX._replace(when=_NO_RENDERING, site="{out}/client", is_single_page=True, replaces="remix-serve"),
    _REMIX._replace(server="remix-serve {out}/server/index.js"),
    _VITE._replace(when=re.compile(r"@cloudflare/vite-plugin|@netlify/vite-plugin"), refusal=_PLATFORM),
    _VITE._replace(when=re.compile(r"\bnitro\w{0,9}\("), server=_NITRO_SERVER),
    *(
        _VITE._replace(package=each, server="srvx --prod -s ../client {out}/server/server.js", adds="srvx@0")
        for each in ("@tanstack/react-start", "@tanstack/solid-start")
    ),
    NodeFramework("@solidjs/start", "vinxi build", server=_NITRO_SERVER, public=("VITE_",)),
    NodeFramework("nitropack", "nitro build", server=_NITRO_SERVER),
    _ANGULAR._replace(
        when=re.compile(r'"ssr": *[{"]'), server="node {out}/server/server.mjs", variables="NG_ALLOWED_HOSTS=*"
    ),
    _ANGULAR._replace(site="{out}", is_single_page=True),
    NodeFramework("@nestjs/core", "nest build", server="node dist/main", replaces="nest start"),
    NodeFramework("@adonisjs/core", "node ace build", server="node build/bin/server.js", replaces="node bin/server.js"),
    NodeFramework("@strapi/strapi", "strapi build", server="strapi start", public=("STRAPI_ADMIN_",)),
    NodeFramework("gatsby", "gatsby build", site="public", public=("GATSBY_",)),
    NodeFramework(
        "@docusaurus/core", "docusaurus build", ("docusaurus.config",), site="build", base_setting=_setting("baseUrl")
    ),
    NodeFramework(
        "@11ty/eleventy",
        "eleventy",
        ("eleventy.config", ".eleventy"),
        site="{out}",
        out="_site",
        out_setting=_setting("output"),
    ),
    NodeFramework("expo", configs=("app",), when=re.compile(r'"output": *"server"'), refusal=_PLATFORM),
    NodeFramework("expo", "expo export --platform web", site="dist", is_single_page=True, public=("EXPO_PUBLIC_",)),
    NodeFramework(
        "react-scripts",
        "react-scripts build",
        ("package",),
        site="build",
        is_single_page=True,
        base_setting=_setting("homepage"),
        public=("REACT_APP_",),
    ),
    NodeFramework(
        "@vue/cli-service",
        "vue-cli-service build",
        ("vue.config",),
        site="{out}",
        is_single_page=True,
        out="dist",
        out_setting=_setting("outputDir"),
        base_setting=_setting("publicPath"),
        public=("VUE_APP_",),
    ),
    NodeFramework("parcel", when=re.compile(r"\bparcel build"), site="dist", is_single_page=True),
    _VITE._replace(
        when=re.compile(
            r"--ssr\b|\b(?:ssr|lib): *[\"'{t]|\b(?:vike|qwikCity|qwikRouter|honox|analog)\(|\besbuild .*--"
        ),
        refusal="its build has server code or a library, so add a Procfile with the line `web: COMMAND`",
    ),
    _VITE._replace(site="{out}", is_single_page=True),
)
# With any of these, it is unclear whether a site's build output is all that should be served.
SERVER_LIBRARIES = ("express", "fastify", "koa", "hono", "@hapi/hapi", "elysia", "socket.io")
DEVELOPMENT_SERVER = re.compile(
    r"(?<![\w.@-])(?:"
    r"(?:vite|vp|next|parcel)(?= *+(?:$|[\"'&|;]|-| (?:dev|serve|preview)\b)| ++(?:dev|serve|preview)\b| ++\S+\.html)"
    r"|(?:astro|nuxt|nuxi|nitro|vinxi|remix|react-router|svelte-kit|vitepress|wrangler|netlify|vercel|rsbuild|quasar)"
    r" (?:vite:)?(?:dev|preview)\b"
    r"|(?:ng|nx|webpack|vue-cli-service|ember|gatsby|docusaurus|ace|rspack) (?:serve|server|dev)\b"
    r"|(?:react-scripts|react-app-rewired|craco|expo|docusaurus) start\b|(?:gatsby|strapi) develop\b"
    r"|(?:eleventy|esbuild)\b[^&;]{0,200}--serve|nest start[^&;]{0,200}--watch|turbo (?:run )?dev\b"
    r"|(?:webpack-dev-server|nodemon|ts-node-dev|live-server|lite-server|browser-sync)(?![\w.-])"
    r")",
    re.MULTILINE,
)
