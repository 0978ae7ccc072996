"""Tests that the vendored definitions are in the release's bill of materials, with their licences."""

from packageurl import PackageURL

from bundle import bundled
from bundle.build_support import SOURCE


def test_the_definitions_are_components_with_their_licences():
    paths = [path for directory, _ in bundled.DEFINITIONS.values() for path in (SOURCE / directory).iterdir()]
    bundle = bundled.definitions({str(path.relative_to(SOURCE)): path.read_bytes() for path in paths})
    assert [each.name for each in bundle.components] == ["gateway-api", "external-snapshotter"]
    for component in bundle.components:
        assert PackageURL.from_string(component.purl).version == component.version
        assert b"Apache License" in bundle.files[f"share/licenses/{component.name}/LICENSE"].content
        assert component.version.encode() in bundle.files[f"share/licenses/{component.name}/NOTICE"].content
