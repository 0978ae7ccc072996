"""Name the files through which a host's roles and root work together. The units in systemd/ name them too."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from orchestr8.config import STATE_DIR
from orchestr8.release.versions import Versions

_OWN = "upgrade"  # root's folder, beside those of the roles


@dataclass(frozen=True, slots=True)
class Places:
    """Holds the folders of one host. Messages go through /run: that works on a full disk, and ends with a boot."""

    state: Path = STATE_DIR
    run: Path = Path("/run/orchestr8")
    versions: Versions = field(default_factory=Versions)

    def received(self, role: str, version: str) -> Path:
        return self.state / role / f"release-{version}"

    def request(self, role: str) -> Path:
        return self.run / role / "upgrade-request"

    @property
    def outcome(self) -> Path:
        return self.run / _OWN / "outcome.json"

    @property
    def known_good(self) -> Path:
        """Return the link to the old version's tree, which exists only while another one is on trial."""
        return self.state / _OWN / "known-good"

    @property
    def trial(self) -> Path:
        return self.state / _OWN / "trial.json"
