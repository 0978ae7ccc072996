"""Decide which versions a release may replace. Pure."""

from __future__ import annotations

from orchestr8.release.manifest import ReleaseManifest, version_order


def path_obstacle(running: str, manifest: ReleaseManifest) -> str:
    """Return why a host that runs this version cannot be upgraded to the release, or ""."""
    if version_order(manifest.version) < version_order(running):
        return (
            f"the file's version {manifest.version} is older than {running}: take a newer file, or go back with"
            " orchestr8 upgrade --rollback"
        )
    if version_order(running) < version_order(manifest.upgrades_from):
        return (
            f"{running} is too old for {manifest.version}, which upgrades from {manifest.upgrades_from} on: upgrade to"
            " a version in between first"
        )
    return ""
