"""The paths through which a host's roles and root communicate. The units in systemd/ use them too."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from orchestr8.config import STATE_DIR
from orchestr8.release.versions import Versions

_OWN = "upgrade"  # root's directory, next to those of the roles


@dataclass(frozen=True, slots=True)
class UpgradePaths:
    """The upgrade paths of one host. Messages use /run, which works on a full disk and is cleared at boot."""

    state: Path = STATE_DIR
    run: Path = Path("/run/orchestr8")
    versions: Versions = field(default_factory=Versions)

    def received(self, role: str, version: str) -> Path:
        return self.state / role / f"release-{version}"

    def request(self, role: str) -> Path:
        return self.run / role / "upgrade-request"

    @property
    def reboot_request(self) -> Path:
        return self.run / "master" / "reboot-request"

    @property
    def outcome(self) -> Path:
        return self.run / _OWN / "outcome.json"

    @property
    def known_good(self) -> Path:
        """Return the symlink to the old version's tree. It exists only while a new version is on trial."""
        return self.state / _OWN / "known-good"

    @property
    def trial(self) -> Path:
        return self.state / _OWN / "trial.json"
