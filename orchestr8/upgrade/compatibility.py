"""The supported upgrade paths: which versions a release may replace. Pure."""

from __future__ import annotations

from orchestr8.release.manifest import ReleaseManifest, is_newer, version_order


def path_obstacle(running: str, manifest: ReleaseManifest) -> str:
    """Return the reason why a host with the ``running`` version cannot be upgraded to the release, or ""."""
    if is_newer(running, manifest.version):
        return (
            f"the file's version {manifest.version} is older than {running}: use a newer file, or roll back with "
            "orchestr8 upgrade --rollback"
        )
    if version_order(running) < version_order(manifest.upgrades_from):
        return (
            f"{running} is too old for {manifest.version}, which requires {manifest.upgrades_from} or later: upgrade "
            f"to {manifest.upgrades_from} first"
        )
    return ""
