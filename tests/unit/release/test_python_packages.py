"""Tests that a release has every licence text of a bundled Python package."""

import zipfile

from bundle import bundled


def test_licences_with_the_same_file_name_are_all_kept(tmp_path):
    with zipfile.ZipFile(wheel := tmp_path / "a-1-py3-none-any.whl", "w") as packed:
        packed.writestr("a-1.dist-info/METADATA", "Name: a\nVersion: 1\nLicense-Expression: MIT\n")
        packed.writestr("a-1.dist-info/licenses/LICENSE", "its own")
        packed.writestr("a-1.dist-info/licenses/src/b/LICENSE", "of b")
    files = bundled.python_package(wheel).files
    assert files["share/licenses/a/LICENSE"].content == b"its own"
    assert files["share/licenses/a/src/b/LICENSE"].content == b"of b"
