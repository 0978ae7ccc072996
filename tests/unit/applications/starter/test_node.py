"""Tests of the Dockerfile for a Node.js or static project. tests/tools/starter builds such files."""

from __future__ import annotations

import json
import os
import signal
import subprocess

import pytest

from orchestr8.applications.starter.dockerfile import compose_starter
from orchestr8.applications.starter.node_frameworks import FRAMEWORKS
from orchestr8.applications.starter.project import FilesInMemory, SourceTree
from orchestr8.applications.starter.public_variables import public_arguments
from orchestr8.errors import BadRequest
from tests.support.starter import compose_dockerfile


def package(needs="", directory="", fields=None, **scripts):
    scripts = {name.replace("_", ":"): text for name, text in scripts.items()}
    manifest = {"scripts": scripts, "dependencies": dict.fromkeys(needs.split(), "^2"), **(fields or {})}
    return {f"{directory}package.json": json.dumps(manifest)}


def angular(builder, **options):
    target = {"builder": f"@angular/build:{builder}", "options": options}
    workspace = {"projects": {"shop": {"architect": {"build": target}}, "ui": {"projectType": "library"}}}
    return package("@angular/cli", start="ng serve", build="ng build") | {"angular.json": json.dumps(workspace)}


SERVER = package(start="node server.js")
VITE = package("vite", build="vite build") | {"index.html": ""}
ASTRO = package("astro", start="astro dev", build="astro build")
NEXT = package("next", start="next start", build="next build")
SVELTE = package("@sveltejs/kit vite", build="vite build")
WEB = package("next", "apps/web/", {"name": "@shop/web"}, start="next start", build="next build")
WORKSPACE = package(fields={"workspaces": ["apps/*"]}) | WEB
TWO_APPS = WORKSPACE | package("astro", "apps/docs/", {"name": "docs"}, build="astro build")
LOCK_9 = {"pnpm-lock.yaml": "lockfileVersion: '9.0'"}


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (package(fields={"engines": {"node": "^20.9.0"}}, start="a"), "node:20-slim"),
        (package(fields={"engines": {"node": "^20.19.0 || >=22.12.0"}}, start="a"), "node:24-slim"),
        (SERVER | {".tool-versions": "ruby 3\nnodejs\t22.1.0"}, "node:22.1.0-slim"),
        (SERVER | {".nvmrc": "\n", ".node-version": "v20"}, "node:20-slim"),
        (SERVER | {".nvmrc": "lts/Iron\n"}, "node:20-slim"),
        (SERVER | {"mise.toml": '[tools]\nnode = "22"'}, "node:22-slim"),
        (SERVER | {"pnpm-lock.yaml": "lockfileVersion: '6.0'"}, "pnpm@8"),
        (SERVER | LOCK_9, "pnpm@9"),
        (SERVER | LOCK_9 | {"pnpm-workspace.yaml": "onlyBuiltDependencies: [esbuild]"}, "pnpm@10"),
        (SERVER | LOCK_9 | {"pnpm-workspace.yaml": "allowBuilds:\n  esbuild: true"}, "pnpm@11"),
        (SERVER | LOCK_9 | {"node_modules/.modules.yaml": "packageManager: pnpm@10.4.1"}, "pnpm@10"),
        (package(fields={"packageManager": "pnpm@10.4.1+sha1.a"}, start="a"), "pnpm@10.4.1\n"),
        (SERVER | {"yarn.lock": "# yarn lockfile v1"}, "yarn@1"),
        (SERVER | {"yarn.lock": "__metadata:\n  version: 8"}, "cli-dist@4\nENV YARN_NODE_LINKER=node-modules"),
        (package("pg", start="a") | {"yarn.lock": "", "package-lock.json": "pg"}, "RUN npm ci"),
        (package("pg", start="a") | {"package-lock.json": "{}"}, "RUN npm install"),
        (package("better-sqlite3", start="a"), "g++ make python3"),
        (VITE, "/app/dist /site\n"),
        (VITE | {"vite.config.ts": "// outDir: 'old'\nbuild: { outDir: 'www' }"}, "/app/www /site\n"),
        (VITE | {"vite.config.ts": "base: '/shop/',"}, "/app/dist /site/shop\n"),
        (VITE | {"vite.config.js": "{\n  root: 'src',\n  build: {outDir: '../out'}}"}, "/app/out /site\n"),
        (VITE | package("vite", start="npm run dev", dev="vite --host", build="vite build"), "/app/dist /site"),
        (package("vite", build="run-p check build:*", build_only="vite build"), "/app/dist /site"),
        (package("vite express", start="node server.js", build="vite build"), "exec node server.js"),
        (package("vite express") | {"server.js": ""}, "exec node server.js"),
        (ASTRO, "try_files $uri $uri.html $uri/ =404"),
        (ASTRO | {"astro.config.mjs": "adapter: node({mode: 'standalone'})"}, "exec node dist/server/entry.mjs"),
        (ASTRO | {"Procfile": "web: npm start"}, "/app/dist /site"),
        (package("@tanstack/react-start @tailwindcss/vite"), ">> .gitignore\nRUN vite build"),
        (NEXT, "exec next start"),
        (NEXT | {"next.config.js": "output: 'export'"}, "/app/out /site"),
        (package("next", start="node .next/standalone/server.js"), "cp -r ./.next/static .next/standalone/.next/"),
        (SVELTE | {"svelte.config.js": "'@sveltejs/adapter-auto'"}, "@sveltejs/adapter-node@5"),
        (SVELTE | {"svelte.config.js": "'@sveltejs/adapter-static'; fallback: '200.html'"}, "$uri/ /200.html"),
        (angular("application"), "/app/dist/shop/browser /site"),
        (angular("application", outputPath={"base": "www", "browser": ""}), "/app/www /site"),
        (angular("browser", outputPath="dist/old"), "/app/dist/old /site"),
        (angular("application", ssr={"entry": "a"}), "exec node dist/shop/server/server.mjs"),
        (package("@nestjs/core", start="nest start"), "exec node dist/main"),
        (VITE | package("vite", start="npx serve -s dist", build="vite build"), "/app/dist /site"),
        (package("tsx", start="npx tsx a.ts"), "exec tsx a.ts"),
        (package(start="npx tsx a.ts"), "exec npx tsx a.ts"),
        (package(start="nodemon app.js"), "exec node app.js"),
        (package(start="cross-env A=1 npm run go -- -v", prego="tsc", go="node x"), "A=1 tsc && A=1 exec node x -v"),
        (package(start="next start -p 4000"), "EXPOSE 4000"),
        (SERVER | {"server.js": "app.listen(8081)"}, "EXPOSE 8081"),
        (SERVER | {"server.js": "const port = process.env.PORT; db({port: 5432})"}, "EXPOSE 3000"),
        (SERVER | {"Procfile": "web: say a\u2028b: c"}, r"exec say a\u2028b: c"),
        (WORKSPACE, "cd /app/apps/web && "),
        (TWO_APPS | {"Procfile": "web: pnpm --filter web start"}, "exec next start"),
        (TWO_APPS | {"Procfile": "web: cd apps/docs && npm start"}, "/app/apps/docs/dist /site"),
        (package("prettier") | {"index.html": "", "app.js": "alert(1)"}, "COPY --chown=101 . /site"),
        ({"Staticfile": "root: pages", "pages/index.html": ""}, "COPY --chown=101 pages /site"),
    ],
)
def test_the_dockerfile_follows_the_project(files, expected):
    assert expected in compose_dockerfile(files)


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ({"package.json": "[]"}, "package.json"),
        ({"package.json": '{"a":' + "[" * 100_000}, "package.json"),
        (SERVER | {".nvmrc": "lts/-1", ".node-version": "20"}, "'lts/-1' is unclear.* in .nvmrc"),
        (package(), "add a Procfile"),
        (package("@angular/cli", start="ng serve", build="ng build"), "development server"),
        (package(start="webpack serve", build="webpack") | {"public/index.html": ""}, "development server"),
        (package(start="run-p a b", a="node api.js", b="vite"), "development server"),
        (SERVER | {"Procfile": "web: npx next dev"}, "development server"),
        (ASTRO | {"astro.config.mjs": "adapter: vercel()"}, "astro add node"),
        (SVELTE | {"svelte.config.js": "'@sveltejs/adapter-vercel'"}, "another hosting platform"),
        (package("vite express", build="vite build"), "both a site and the server library"),
        (package("vite", build="vite build && vite build --ssr src/a.js"), "server code"),
        (VITE | {"vite.config.js": "outDir: target,"}, "output directory"),
        (VITE | {"vite.config.js": "outDir: '.',"}, "choose a directory"),
        (VITE | {"vite.config.js": "base: isLive ? '/shop/' : '/',"}, "base path"),
        (VITE | package("express", "server/", start="node a.js"), "server"),
        (WORKSPACE | package("express", "apps/api/", dev="tsx watch a.ts"), "several applications"),
        (TWO_APPS, "several applications"),
        (package(fields={"dependencies": {"ui": "workspace:*"}}, start="a"), "workspace's root"),
        ({"index.html": "", "contact.php": ""}, "contact.php"),
        ({"index.html": "", "server.js": "app.listen(80)"}, "server.js"),
        ({"index.html": "---\nlayout: home\n---"}, "needs a build"),
    ],
)
def test_other_projects_are_refused(files, reason):
    with pytest.raises(BadRequest, match=reason):
        compose_dockerfile(files)


@pytest.mark.parametrize("row", FRAMEWORKS, ids=lambda row: row.package)
def test_each_row_has_one_result(row):
    assert [bool(row.site), bool(row.server), bool(row.refusal)].count(True) == 1


@pytest.mark.parametrize("files", [VITE, ASTRO, {"index.html": ""}])
def test_a_site_without_a_front_page_fails_its_build(files, tmp_path):
    check = compose_dockerfile(files).split("\nRUN ")[-1].splitlines()[0].replace("/site", str(tmp_path))
    assert "no front page" in subprocess.run(["sh", "-c", check], capture_output=True, text=True, check=False).stdout
    (tmp_path / "index.html").touch()
    subprocess.run(["sh", "-c", check], check=True)


@pytest.mark.parametrize("code", [0, 3])
def test_the_server_gets_sigterm_and_decides_the_exit_code(tmp_path, code):
    (tmp_path / "server").write_text(f"trap 'sleep 0.2; exit {code}' TERM; echo ready; while :; do sleep 0.1; done")
    dockerfile = compose_dockerfile(package(start="true && npm run serve", serve="sh server"))
    command = json.loads(dockerfile.rpartition("CMD ")[2])
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"ready\n"
        os.kill(process.pid, signal.SIGTERM)
        assert process.wait(30) == code


def test_a_crash_keeps_its_exit_code():
    command = json.loads(compose_dockerfile(package(start="sh -c 'exit 7'")).rpartition("CMD ")[2])
    assert subprocess.run(command, check=False).returncode == 7


def test_only_public_variables_reach_the_build():
    variables = dict.fromkeys(("VITE_A", "VITE_SECRET", "TOKEN"), "e")
    dockerfile = compose_dockerfile(VITE | {"src/a.js": "import.meta.env.VITE_LATER"}, ["MODE"], variables)
    assert "TOKEN" not in dockerfile
    arguments, warnings = public_arguments(dockerfile, variables | {"VITE_LATER": "e", "VITE_NEW": "e"}, {"MODE": "b"})
    assert arguments == {"VITE_A": "e", "VITE_LATER": "e", "VITE_NEW": "e", "MODE": "b"}
    assert ["VITE_SECRET" in warnings[0], "add `ARG VITE_NEW`" in warnings[1]] == [True, True]


@pytest.mark.parametrize(
    ("files", "is_uploaded"),
    [
        (VITE | {".env.production": "VITE_A=1\nTOKEN=2"}, True),
        (VITE | {".env": "VITE_A=1"}, True),
        (VITE | {".env": "VITE_A=1\nTOKEN=2"}, False),
        (NEXT | {".env.production": "NEXT_PUBLIC_A=1"}, True),
        (NEXT | {".env.production": "NEXT_PUBLIC_A=1\nTOKEN=2"}, False),
        (package(build="tailwindcss") | {"index.html": "", ".env.production": "TOKEN=2"}, False),
    ],
)
def test_an_env_file_reaches_the_build_unless_the_image_could_keep_a_secret(files, is_uploaded):
    starter = compose_starter(SourceTree(FilesInMemory(files)))
    assert ("!.env" in starter.dockerignore, not starter.warnings) == (is_uploaded, is_uploaded)


@pytest.mark.parametrize("path", ["../a", "/a", "b/../../a", "a/b", "a\0"])
def test_no_path_leaves_the_project(path):
    project = SourceTree(FilesInMemory({"a": "text", "b/c": ""}))
    assert (project.has(path), project.read(path), project.names(path)) == (False, "", [])
