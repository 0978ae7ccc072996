"""The ``releases`` section of ClusterSettings: where `orchestr8 upgrade VERSION` downloads the binary from."""

from __future__ import annotations

import re
from typing import Annotated

from orchestr8.api.fields import ApiStruct, about
from orchestr8.api.validation.field_errors import FieldErrors

_URL = re.compile(r"(?:https?://[^\s/@?#]+(?:/[^\s?#]*)?|file:///[^\s?#]*)", re.IGNORECASE)


class ReleaseSettings(ApiStruct, frozen=True, kw_only=True):
    """ReleaseSettings configures where orchestr8 releases are downloaded from."""

    url: Annotated[
        str, about("Base URL of the versions: a GitHub releases page, or a directory with VERSION/orchestr8.")
    ] = ""


def check_releases(errors: FieldErrors, releases: ReleaseSettings) -> None:
    if releases.url and not _URL.fullmatch(releases.url):
        errors.invalid(
            "spec.releases.url",
            releases.url,
            "must be https://HOST/PATH, http://HOST/PATH or file:///PATH, without a user",
        )
