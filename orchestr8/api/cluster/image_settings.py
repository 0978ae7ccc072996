"""The ``registries`` and ``images`` sections of ClusterSettings: how images are pulled and garbage collected."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Annotated

from orchestr8.api.fields import ApiStruct, Int32, Int64, about
from orchestr8.api.meta import LocalObjectReference
from orchestr8.api.validation.field_errors import FieldErrors


class RegistrySettings(ApiStruct, frozen=True, kw_only=True):
    """RegistrySettings configures how nodes use a registry or a path in it. The longest matching prefix wins."""

    prefix: Annotated[str, about("Image name prefix: a registry with an optional port and path.")] = ""
    mirrors: Annotated[
        tuple[str, ...],
        about("Mirrors to try in order before the registry itself, each with an optional port and path."),
    ] = ()
    ca_bundle: Annotated[str, about("CA certificates in PEM format to trust for this registry's host.")] = ""
    insecure: Annotated[bool, about("Whether to allow plain HTTP and skip certificate verification.")] = False
    credentials: Annotated[
        LocalObjectReference | None,
        about("Secret in kube-system with a username and password: an image pull secret or a basic-auth Secret."),
    ] = None


class ImageSettings(ApiStruct, frozen=True, kw_only=True):
    """ImageSettings describes how nodes pull images and remove unused ones."""

    parallel_pulls: Annotated[
        Int32, about("Maximum number of concurrent pulls per node. Defaults to 3.", zero_matters=True)
    ] = 3
    pull_progress_deadline_seconds: Annotated[
        Int32,
        about(
            "A pull that makes no progress for this long is aborted and retried later. Defaults to 60.",
            zero_matters=True,
        ),
    ] = 60
    high_threshold_percent: Annotated[
        Int32,
        about(
            "Disk usage of the image file system above which unused images are removed. Defaults to 85.",
            zero_matters=True,
        ),
    ] = 85
    low_threshold_percent: Annotated[
        Int32, about("Disk usage at which the removal of unused images stops. Defaults to 80.", zero_matters=True)
    ] = 80
    minimum_age_seconds: Annotated[
        Int32, about("Minimum time to keep an image after its last use. Defaults to 120.", zero_matters=True)
    ] = 120
    maximum_unused_seconds: Annotated[
        Int64,
        about(
            "Remove images unused for this long, regardless of disk usage. Defaults to 0 (never).", zero_matters=True
        ),
    ] = 0
    check_for_newer: Annotated[
        bool,
        about("Whether nodes check registries every six hours for newer images with the tags that their pods use."),
    ] = False


class NewestImage(ApiStruct, frozen=True, kw_only=True):
    """A NewestImage is the image that a tag used by the node's pods currently points to in its registry."""

    name: Annotated[str, about("Full name of the image, including the tag.")] = ""
    digests: Annotated[
        tuple[str, ...], about("The registry's digest, followed by other digests of the same image.")
    ] = ()
    error: Annotated[str, about("Error that prevented the lookup.")] = ""


# As in image references, the host has a dot or a port, or is localhost. An optional path follows.
_REGISTRY = re.compile(
    r"(?:localhost|[a-z0-9-]+(?:\.[a-z0-9-]+)+|[a-z0-9.-]+(?=:)|\[[0-9a-f:]+\])(?::[0-9]{1,5})?(?:/[a-z0-9._/-]*[a-z0-9])?"
)
_PEM = re.compile(r"-----BEGIN CERTIFICATE-----\s[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")
_REGISTRY_SYNTAX = (
    "must be a registry such as registry.example:5000, with an optional path and without https:// or a tag"
)


def check_registries(errors: FieldErrors, registries: Sequence[RegistrySettings]) -> None:
    prefixes = set()
    for index, registry in enumerate(registries):
        path = f"spec.registries[{index}]"
        if not registry.prefix:
            errors.required(f"{path}.prefix")
        elif not _REGISTRY.fullmatch(registry.prefix):
            errors.invalid(f"{path}.prefix", registry.prefix, _REGISTRY_SYNTAX)
        elif registry.prefix in prefixes:
            errors.duplicate(f"{path}.prefix", registry.prefix)
        prefixes.add(registry.prefix)
        for position, mirror in enumerate(registry.mirrors):
            if not _REGISTRY.fullmatch(mirror):
                errors.invalid(f"{path}.mirrors[{position}]", mirror, _REGISTRY_SYNTAX)
        if registry.ca_bundle and not _PEM.search(registry.ca_bundle):
            errors.invalid(f"{path}.caBundle", registry.ca_bundle[:40], "must contain certificates in PEM format")
        if registry.credentials is not None and not registry.credentials.name:
            errors.required(f"{path}.credentials.name", "the name of a Secret in kube-system")


def check_images(errors: FieldErrors, images: ImageSettings) -> None:
    path = "spec.images"
    errors.at_least(f"{path}.parallelPulls", images.parallel_pulls, 1)
    errors.at_least(f"{path}.pullProgressDeadlineSeconds", images.pull_progress_deadline_seconds, 1)
    errors.at_least(f"{path}.minimumAgeSeconds", images.minimum_age_seconds, 0)
    errors.at_least(f"{path}.maximumUnusedSeconds", images.maximum_unused_seconds, 0)
    for name, value in (("high", images.high_threshold_percent), ("low", images.low_threshold_percent)):
        if not 0 <= value <= 100:
            errors.invalid(f"{path}.{name}ThresholdPercent", value, "must be between 0 and 100")
    if images.low_threshold_percent > images.high_threshold_percent:
        errors.invalid(
            f"{path}.lowThresholdPercent", images.low_threshold_percent, "must not be greater than highThresholdPercent"
        )
