"""Node.js projects from the newest version of each tool's own generator, with a page that shows a value from the build.

The generators of Astro and Nuxt download their templates from GitHub, so those start as in their manual installation.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from orchestr8.util.trees import remove_tree
from tests.tools.starter.images import PODMAN, RUN_OPTIONS, STATE, ensure_image
from tests.tools.starter.trial import Trial, download_options

_VALUE, _SECRET = "value-from-the-build", "never-in-a-page"
_NPM = "npm install --package-lock-only"
_YARN_1 = "npm i -g yarn@1; yarn install --ignore-scripts"
_YARN_4 = "npm i -g @yarnpkg/cli-dist@4; touch yarn.lock; yarn install --no-immutable --mode=update-lockfile"
_EXPRESS = r"""
npx -y express-generator --no-view .
echo "process.on('SIGTERM', () => setTimeout(() => server.close(() => console.log('finished')), 1000));" >> bin/www
"""
_SHOW = "console.log([import.meta.env.VITE_A, import.meta.env.VITE_B, import.meta.env.VITE_C].join(), import.meta.env);"


def _pnpm(version: str) -> str:
    return f"npm i -g pnpm@{version}; pnpm install --lockfile-only"


class _Recipe(NamedTuple):
    script: str
    variable: str = ""  # which -e sets, and the front page shows
    pages: dict[str, str] | None = None
    last_words: str = ""


_RECIPES = {
    "express-yarn4": _Recipe(
        _EXPRESS + _YARN_4, pages={"/": "Welcome to Express", "/users": "a resource"}, last_words="finished"
    ),
    "express-sqlite-pnpm10": _Recipe(
        _EXPRESS
        + r"""
        npm pkg set dependencies.better-sqlite3=12 dependencies.pg=8 dependencies.mysql2=3
        npm pkg set 'pnpm.onlyBuiltDependencies[]=better-sqlite3'
        echo "require('pg'); require('mysql2'); router.get('/sum', (_, r) =>
          r.json(require('better-sqlite3')().prepare('select 40 + 2 as sum').get()));" >> routes/users.js
        """
        + _pnpm("10"),
        pages={"/users/sum": '"sum":42'},
    ),
    "vite-yarn1": _Recipe(
        f"""npx -y create-vite . --template vanilla --no-interactive; echo '{_SHOW}' >> src/main.js
        printf 'VITE_B=from-the-file\\nTOKEN={_SECRET}\\n' > .env.production; echo 26 > .nvmrc; {_YARN_1}""",
        "VITE_A",
        {"/any/route": "from-the-file", "/other": "from-the-argument"},
    ),
    "vite-workspace-pnpm9": _Recipe(
        """npx -y create-vite@6 apps/web --template vanilla; mkdir -p packages/words; echo '{}' > package.json
        echo 'packages: [apps/*, packages/*]' > pnpm-workspace.yaml
        echo '{"name": "words", "main": "built.js", "scripts": {"build": "cp source.js built.js"}}' \\
          > packages/words/package.json
        echo 'export default "from-the-library"' > packages/words/source.js
        (cd apps/web; npm pkg set 'dependencies.words=workspace:*'
         echo 'import words from "words"; console.log(words, import.meta.env.VITE_A);' >> src/main.js)
        """
        + _pnpm("9"),
        "VITE_A",
        {"/route": "from-the-library"},
    ),
    "vue-yarn4": _Recipe(
        f"npx -y create-vue site --router; cp -a site/. .; rm -r site; echo '{_SHOW}' >> src/main.js; {_YARN_4}",
        "VITE_A",
    ),
    "sveltekit-npm": _Recipe(
        f"""npx -y sv create . --template minimal --no-types --no-add-ons --no-install
        echo '<script>const a = import.meta.env.VITE_A;</script><p>{{a}}</p>' > src/routes/+page.svelte; {_NPM}""",
        "VITE_A",
    ),
    "astro-pnpm": _Recipe(
        """echo '{"type": "module", "scripts": {"dev": "astro dev", "build": "astro build"}}' > package.json
        npm i -g pnpm; pnpm add --allow-build=esbuild --allow-build=sharp astro @astrojs/node; mkdir -p src/pages
        echo 'import node from "@astrojs/node";
          export default {output: "server", adapter: node({mode: "standalone"})}' > astro.config.mjs
        echo '<p>Hello</p><script>console.log(import.meta.env.PUBLIC_A)</script>' > src/pages/index.astro""",
        "PUBLIC_A",
    ),
    "next-npm": _Recipe(
        """npx -y create-next-app . --js --app --empty --no-tailwind --no-eslint --skip-install --disable-git --yes
        echo 'export default function Home() { return <p>{process.env.NEXT_PUBLIC_A}</p> }' > app/page.js""",
        "NEXT_PUBLIC_A",
    ),
    "nuxt-npm": _Recipe(
        """echo '{"type": "module", "scripts": {"build": "nuxt build", "postinstall": "nuxt prepare"}}' > package.json
        mkdir app; echo 'export default defineNuxtConfig({telemetry: false})' > nuxt.config.ts
        echo '<script setup>const a = import.meta.env.VITE_A</script><template><p>{{ a }}</p></template>' > app/app.vue
        npm install --package-lock-only --ignore-scripts nuxt vue vue-router""",
        "VITE_A",
    ),
    "angular-npm": _Recipe(
        f"npx -y @angular/cli new shop --directory . --defaults --minimal --skip-install --skip-git; {_NPM}",
        pages={"/any/route": "shop"},
    ),
}


def node_trials(names: Sequence[str]) -> Iterator[Trial]:
    """Yield the named projects, or all. Each is generated once: remove projects/ in STATE to get newer versions."""
    for name, recipe in _RECIPES.items():
        if names and name not in names:
            continue
        if not (directory := STATE / "projects" / name).exists():
            ensure_image("node:24-slim")
            unfinished = directory.with_name(f"{name}-unfinished")
            if unfinished.exists():
                remove_tree(unfinished)
            unfinished.mkdir(parents=True)
            options = [*download_options(), *RUN_OPTIONS, f"--volume={unfinished}:/site"]
            command = ["--workdir=/site", "node:24-slim", "sh", "-ec", f"{recipe.script}\nrm -rf node_modules"]
            subprocess.run([*PODMAN, "run", "--rm", *options, *command], stdout=2, stdin=subprocess.DEVNULL, check=True)
            unfinished.rename(directory)
        yield Trial(
            name,
            directory,
            pages=({"/": _VALUE} if recipe.variable else {}) | (recipe.pages or {}),
            hidden=(_SECRET, "/package.json", "/.env.production", "/server/entry.mjs"),
            build_args={"VITE_C": "from-the-argument"},
            variables={"API_TOKEN": _SECRET, "VITE_SECRET": _SECRET, recipe.variable or "UNUSED": _VALUE},
            last_words=recipe.last_words,
        )
