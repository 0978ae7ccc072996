"""Tests that the Gateway API definitions are in the release's bill of materials, with their licence."""

from packageurl import PackageURL

from distribution import bundled
from distribution.build_support import SOURCE


def test_the_definitions_are_a_component_with_its_licence():
    paths = (SOURCE / bundled.GATEWAY_DEFINITIONS).iterdir()
    bundle = bundled.gateway_definitions({str(path.relative_to(SOURCE)): path.read_bytes() for path in paths})
    (component,) = bundle.components
    assert PackageURL.from_string(component.purl).version == component.version
    assert b"Apache License" in bundle.files["share/licenses/gateway-api/LICENSE"].content
    assert component.version.encode() in bundle.files["share/licenses/gateway-api/NOTICE"].content
