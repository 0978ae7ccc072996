"""Gathers the builds of all architectures into the files of a published release, with its install script and notes.

The release workflow runs this as ``python -m bundle.publish`` and uploads the result.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Sequence
from pathlib import Path

import click

from bundle import signing
from bundle.build_support import SOURCE, BuildError
from orchestr8.errors import Orchestr8Error
from orchestr8.release import file, tree
from orchestr8.release.keys import SigningKey, key_id

_PATH = click.Path(path_type=Path)
_URL = re.compile(r"https?://[\w.:/+~%-]+", re.ASCII)  # strict, because it is written into a shell script
_NOTES = """\
Read the supported platforms (`docs/reference/platforms.md`) and the limitations (`docs/reference/limitations.md`).
Then run:

```
curl -fsSL {url}/install.sh | sudo sh
sudo orchestr8 master init --worker
```

To upgrade a cluster, read the notes below and run `orchestr8 upgrade {url}/orchestr8-$(uname -m)`.

The release is signed with this key (`{key_id}`). `docs/reference/release.md` explains how to verify a download.

```
{key}```

{changes}
"""


@click.command()
@click.option("--version", required=True, help="The version that every build must have.")
@click.option("--url", required=True, help="The address under which the files will be served.")
@click.option("--signing-key", type=_PATH, required=True, help="The key that signed the builds.")
@click.option("--output", type=_PATH, required=True, help="Directory to create for the files.")
@click.option("--notes", type=_PATH, help="Write the release notes to this file.")
@click.argument("builds", type=_PATH, nargs=-1, required=True)
def main(version: str, url: str, signing_key: Path, output: Path, notes: Path | None, builds: Sequence[Path]) -> None:
    """Gather the output directories of `make dist` into one, and sign its checksums."""
    if not _URL.fullmatch(url := url.rstrip("/")):
        raise click.BadParameter("must be http(s)://HOST/PATH, without special characters", param_hint="--url")
    try:
        key = SigningKey.read(signing_key)
        by_architecture = _verified(builds, version, key)
        output.mkdir(parents=True)
        if notes:
            notes.write_text(_release_notes(version, url, key))
        for architecture, build in by_architecture.items():
            shutil.copy(build / tree.FILE, output / f"{tree.FILE}-{architecture}")
            shutil.copy(build / "contents.cdx.json", output / f"contents-{architecture}.cdx.json")
            for package in (*build.glob("*.deb"), *build.glob("*.whl")):
                shutil.copy(package, output)
        (output / "install.sh").write_text(_install_script(version, url, list(by_architecture), key))
        signing.write_checksums(output, list(output.iterdir()), key)
    except (BuildError, Orchestr8Error, OSError) as error:
        raise click.ClickException(str(error)) from error


def _verified(builds: Sequence[Path], version: str, key: SigningKey) -> dict[str, Path]:
    """Return each build by its architecture, after checking its signature and version."""
    found: dict[str, Path] = {}
    for build in builds:
        with (build / tree.FILE).open("rb") as content:
            manifest = file.verify(content, [key.public_key()], str(build / tree.FILE))
        if manifest.version != version:
            raise BuildError(
                f"{build} has version {manifest.version}, not {version}: build from an unchanged commit whose tag "
                "matches the number in orchestr8/version.py"
            )
        if manifest.architecture in found:
            raise BuildError(f"two builds are for {manifest.architecture}: pass one for each architecture")
        found[manifest.architecture] = build
    return found


def _install_script(version: str, url: str, architectures: Sequence[str], key: SigningKey) -> str:
    public_key = key.public_pem().decode().strip()
    values = {"VERSION": version, "URL": url, "ARCHITECTURES": " ".join(architectures), "KEY": public_key}
    return re.sub(r"@([A-Z]+)@", lambda found: values[found[1]], Path(__file__).with_name("install.sh").read_text())


def _release_notes(version: str, url: str, key: SigningKey) -> str:
    changelog = (SOURCE / "CHANGELOG.md").read_text()
    heading = rf"^## {re.escape(version)}(?: \(unreleased\))?\n"
    section = re.search(rf"{heading}(.*?)(?=^## |\Z)", changelog, re.MULTILINE | re.DOTALL)
    if section is None:
        raise BuildError(f"CHANGELOG.md has no section `## {version}`: add one")
    changes = re.sub(r"\[([^]]+)\]\((?!https?:)[^)]+\)", r"\1", section[1].strip())  # relative links would be dead
    return _NOTES.format(url=url, key_id=key_id(key.public_key()), key=key.public_pem().decode(), changes=changes)


if __name__ == "__main__":
    main(prog_name="python -m bundle.publish")
