"""Next.js, from `create-next-app`: a directory without a Dockerfile. It has no data."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

from tests.cluster.lab.images import Image
from tests.fleet import images
from tests.fleet.applications.application import Application
from tests.fleet.markers import marker

# The empty template needs no fonts from the internet. The image has npm's cache, and none of this machine's settings.
_DOWNLOAD = """
debian layers/node passwd
rm -r layers/node/usr/local
$PYTHON -m tests.kubernetes.install nodejs==24.16.0 layers/node/usr/local --dependencies
rm -r layers/node/usr/local/include
export PATH="$PWD/layers/node/usr/local/bin:$PATH" NEXT_TELEMETRY_DISABLED=1 CI=1 XDG_CONFIG_HOME="$PWD/scratch"
npx --yes --cache scratch create-next-app@16.4.3 florist --yes --empty --js --app --use-npm --skip-install \
  --no-tailwind --no-eslint --no-src-dir --disable-git
npm install --prefix florist --cache scratch --no-audit --package-lock-only --omit-lockfile-registry-resolved
npm ci --prefix florist --cache layers/node/npm --no-audit
rm -r scratch florist/node_modules
"""
_ENVIRONMENT = ["npm_config_cache=/npm", "npm_config_offline=true", "NEXT_TELEMETRY_DISABLED=1"]
# Next.js serves the files of its public directory.
_SECRET_FILES = {
    ".env": ".env file",
    ".git/config": "git configuration",
    "public/prod.env": "file of --env-file",
    "public/token.txt": "build secret",
}
_PAGE = """import { connection } from "next/server";
import { Suspense } from "react";

async function Edition() {
  await connection();
  return `edition ${process.env.EDITION}`;
}

export default function Home() {
  return <Suspense><Edition /></Suspense>;
}
"""


class NextJs(Application):
    name = "florist"
    deployments = ("florist",)
    source = "florist:"
    kinds = ()

    @classmethod
    def download(cls) -> Path:
        return images.downloaded("nextjs", _DOWNLOAD)

    def images(self) -> list[Image]:
        return [images.assemble("library/node:24-slim", [self.download() / "node"], {}, Cmd=["node"], Env=_ENVIRONMENT)]

    def install(self) -> None:
        shutil.copytree(self.download() / "florist", self.project, dirs_exist_ok=True)
        (self.project / "app/page.js").write_text(_PAGE)
        for path, kind in _SECRET_FILES.items():
            (self.project / path).parent.mkdir(exist_ok=True)
            (self.project / path).write_text(f"KEY={marker(kind)}\n")
        self.release()
        self.connect()

    def release(self) -> None:
        secrets = "--env-file public/prod.env --build-secret id=token,src=public/token.txt"
        self.deploy(f". --write-dockerfile --host {self.host} -e EDITION={self.edition} {secrets}")

    def read_release(self) -> tuple[str, int]:
        page = self.get("/")
        self.get(re.search(r'src="(/_next/static/.*?)"', page)[1])
        return "", int(re.search(r"edition (\d+)", page)[1])
