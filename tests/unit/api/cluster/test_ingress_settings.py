"""Tests of the validation of the settings for trusted proxies."""

from __future__ import annotations

import pytest

from orchestr8.api.cluster.ingress_settings import IngressSettings, check_ingress_settings
from orchestr8.api.validation.field_errors import FieldErrors


@pytest.mark.parametrize(
    ("settings", "fields"),
    [
        (IngressSettings(trusted_proxies=("10.0.0.0/8", "fd00::/8"), proxy_protocol=True), []),
        (IngressSettings(trusted_proxies=("10.0.0.0/8", "lb.example.com")), ["spec.ingress.trustedProxies[1]"]),
        (IngressSettings(proxy_protocol=True), ["spec.ingress.trustedProxies"]),
    ],
)
def test_error_names_the_invalid_field(settings: IngressSettings, fields: list[str]) -> None:
    errors = FieldErrors()
    check_ingress_settings(errors, settings, "spec.ingress")
    assert [each.field for each in errors.causes] == fields
