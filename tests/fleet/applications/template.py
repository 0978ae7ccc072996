"""An application that arrives as a Compose file in Coolify's dialect. The files are our own, not Coolify's."""

from __future__ import annotations

import re

from tests.fleet.applications.application import Application

POSTGRES_SERVICE = """
  postgres:
    image: postgres:18-trixie
    environment:
      POSTGRES_USER: $SERVICE_USER_DB
      POSTGRES_PASSWORD: $SERVICE_PASSWORD_DB
      POSTGRES_DB: ${DB_NAME:-app}
    volumes: [postgres:/var/lib/postgresql]
    healthcheck: {test: "pg_isready -h 127.0.0.1 -U $$POSTGRES_USER -d $$POSTGRES_DB", interval: 5s, retries: 60}
"""


class Template(Application):
    """``compose`` has the variables VERSION and EDITION. The upgrade must pass a rehearsal with ``pages``."""

    compose: str
    image: str  # without the tag, which is the version
    pages: tuple[str, ...] = ()

    def release(self, options: str = "--no-rehearse") -> str:
        text = self.compose.replace("${VERSION}", self.version).replace("${EDITION}", str(self.edition))
        (self.project / "compose.yaml").write_text(text)
        printed = self.deploy(f". --name {self.name} --host {self.host} --timeout 20m {options} 2>&1")
        self.source = f"{self.image.rpartition('/')[2]}:{self.version}"
        return printed

    def upgrade(self) -> None:
        self.version = self.versions[-1]
        printed = self.release(" ".join(["--rehearse", *(f"--rehearse-path '{each}'" for each in self.pages)]))
        assert "The new release has passed its rehearsal" in printed
        assert int(re.search(r"The old release serves (\d+) of", printed)[1]) > len(self.pages)
        assert "does not start in a copy" not in printed
