"""Builds all release artefacts into one directory. `make dist` runs this as ``python -m bundle``."""

from __future__ import annotations

import datetime as dt
import shutil
import tempfile
from pathlib import Path

import click

from bundle import binary, deb, downloads, sbom, signing
from bundle.build_support import SOURCE, BuildError, Cache
from orchestr8.errors import Orchestr8Error
from orchestr8.release import file
from orchestr8.release.keys import SigningKey, key_id
from orchestr8.release.manifest import own_architecture

_CACHE = SOURCE / ".tmp" / "dist"
_PATH = click.Path(path_type=Path)
_PRODUCTS = ("orchestr8", "orchestr8_*.deb", "orchestr8-*.whl", "contents.cdx.json", "SHA256SUMS*", "signing-key.pem")


@click.command()
@click.option("--architecture", type=click.Choice(list(downloads.DEBIAN_ARCHITECTURES)), default=own_architecture())
@click.option(
    "--signing-key",
    type=_PATH,
    help=f"Ed25519 key in PEM format. Default: {signing.DEFAULT_KEY}, created on first use.",
)
@click.option("--output", type=_PATH, help="Output directory. Default: dist, or dist/ARCHITECTURE when cross-building.")
@click.option("--downloads", "kept", type=_PATH, help="Use the packages in this cache instead of Debian's latest.")
def main(architecture: str, signing_key: Path | None, output: Path | None, kept: Path | None) -> None:
    """Build the binary, the .deb, the wheel, the bill of materials, and their signed checksums."""
    output = output or SOURCE / "dist" / ("" if architecture == own_architecture() else architecture)
    cache = Cache((kept or _CACHE / "downloads").absolute(), _CACHE / "results", refresh=kept is None)
    key_file = (signing_key or signing.DEFAULT_KEY).expanduser()
    try:
        key = SigningKey.read(key_file) if signing_key else signing.read_or_create_key(key_file)
        with tempfile.TemporaryDirectory() as name:
            _build(Path(name), cache, architecture, key)
            output.mkdir(parents=True, exist_ok=True)
            for earlier in (path for pattern in _PRODUCTS for path in output.glob(pattern)):
                if earlier.absolute() != key_file.absolute():
                    earlier.unlink()
            for path in sorted(Path(name).iterdir()):
                click.echo(f"{path.stat().st_size:>12,}  {shutil.move(path, output)}")
    except (BuildError, Orchestr8Error, OSError) as error:
        raise click.ClickException(str(error)) from error
    click.echo(
        f"signed with {key_file} ({key_id(key.public_key())}): keep this key, because hosts accept only upgrades "
        "signed with it"
    )


def _build(directory: Path, cache: Cache, architecture: str, key: SigningKey) -> None:
    wheel = binary.build_wheel(directory)
    stamp = binary.stamp_of(wheel)
    click.echo(f"building {stamp.version} for {architecture}; the first build takes about a minute")
    parts = binary.build_parts(cache, wheel, architecture)
    naming = binary.identity_files(stamp, key)
    binary.write(directory / "orchestr8", parts, naming, key, version=stamp.version, commit=stamp.commit)
    release = file.load(directory / "orchestr8", [key.public_key()])
    deb.write(directory, release, int(dt.datetime.fromisoformat(stamp.date).timestamp()))
    (directory / "contents.cdx.json").write_text(sbom.cyclonedx(release, parts.components, stamp.date))
    signing.write_checksums(directory, list(directory.iterdir()), key)


if __name__ == "__main__":
    main(prog_name="python -m bundle")
