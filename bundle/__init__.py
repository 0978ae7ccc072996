"""Builds the release artefacts (`make dist`): the binary, a .deb, a wheel, checksums, a signature and an SBOM."""
