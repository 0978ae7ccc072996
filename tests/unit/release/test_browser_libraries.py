"""Tests that each library bundled with the dashboard is in the release's bill of materials, with its licence."""

import pytest
from packageurl import PackageURL

from bundle import bundled
from bundle.build_support import SOURCE, BuildError

FILES = {
    str(path.relative_to(SOURCE)): path.read_bytes()
    for path in (SOURCE / bundled.BROWSER_LIBRARIES).rglob("*")
    if path.is_file()
}


def test_each_library_is_a_component_with_its_licence():
    bundle = bundled.browser_libraries(FILES)
    assert len(bundle.components) == len(list((SOURCE / bundled.BROWSER_LIBRARIES).iterdir()))
    xterm = next(each for each in bundle.components if each.name == "xterm")
    assert PackageURL.from_string(xterm.purl) == PackageURL("npm", "@xterm", "xterm", xterm.version)
    assert b"Permission is hereby granted" in bundle.files["share/licenses/xterm/LICENSE"].content


@pytest.mark.parametrize("missing", ["LICENSE", "package.json"])
def test_library_without_metadata_fails_the_build(missing):
    with pytest.raises(BuildError, match="xterm"):
        bundled.browser_libraries(
            {name: each for name, each in FILES.items() if not name.endswith(f"/xterm/{missing}")}
        )
