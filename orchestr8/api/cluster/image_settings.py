"""Define the sections ``registries`` and ``images`` of ClusterSettings: where images come from, how long they stay."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Annotated

from orchestr8.api.field_errors import FieldErrors
from orchestr8.api.fields import ApiStruct, Int32, Int64, about
from orchestr8.api.meta import LocalObjectReference


class RegistrySettings(ApiStruct, frozen=True, kw_only=True):
    """RegistrySettings describes how nodes use a registry or a part of it. The longest matching prefix counts."""

    prefix: Annotated[str, about("Registry, port and path that the names of its images begin with.")] = ""
    mirrors: Annotated[
        tuple[str, ...], about("Registries, with ports and paths, to ask in this order before the registry itself.")
    ] = ()
    ca_bundle: Annotated[str, about("Certificates (PEM) of the authorities to trust for this registry's host.")] = ""
    insecure: Annotated[bool, about("Whether plain HTTP and any certificate are accepted.")] = False
    credentials: Annotated[
        LocalObjectReference | None,
        about("Secret in kube-system with name and password; its type is that of a pull secret or of basic-auth."),
    ] = None


class ImageSettings(ApiStruct, frozen=True, kw_only=True):
    """ImageSettings describes how nodes pull images and remove unused ones."""

    parallel_pulls: Annotated[
        Int32, about("Pulls that one node does at the same time; default 3.", zero_matters=True)
    ] = 3
    pull_progress_deadline_seconds: Annotated[
        Int32,
        about("A pull that receives nothing for so long is ended and retried later; default 60.", zero_matters=True),
    ] = 60
    high_threshold_percent: Annotated[
        Int32,
        about(
            "Unused images go when the file system of the images is fuller than this; default 85.", zero_matters=True
        ),
    ] = 85
    low_threshold_percent: Annotated[
        Int32, about("Unused images go until the file system is no fuller than this; default 80.", zero_matters=True)
    ] = 80
    minimum_age_seconds: Annotated[
        Int32, about("An image stays at least so long after it was last used; default 120.", zero_matters=True)
    ] = 120
    maximum_unused_seconds: Annotated[
        Int64, about("Images unused for so long go whatever the disk; default 0: they stay.", zero_matters=True)
    ] = 0
    check_for_newer: Annotated[
        bool, about("Whether nodes ask registries every six hours for newer images with their pods' tags.")
    ] = False


class NewestImage(ApiStruct, frozen=True, kw_only=True):
    """A NewestImage is what a tag of the node's pods stands for at its registry."""

    name: Annotated[str, about("Complete name of the image, with its tag.")] = ""
    digests: Annotated[tuple[str, ...], about("The registry's digest, then others of the same image.")] = ()
    error: Annotated[str, about("Why the registry has named none.")] = ""


# A host with a dot, a port, or the name localhost, as references have it; then perhaps a path.
_REGISTRY = re.compile(
    r"(?:localhost|[a-z0-9-]+(?:\.[a-z0-9-]+)+|[a-z0-9.-]+(?=:)|\[[0-9a-f:]+\])(?::[0-9]{1,5})?(?:/[a-z0-9._/-]*[a-z0-9])?"
)
_PEM = re.compile(r"-----BEGIN CERTIFICATE-----\s[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")
_REGISTRY_SYNTAX = "must be a registry such as registry.example:5000, perhaps with a path, without https:// and tag"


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
            errors.invalid(f"{path}.caBundle", registry.ca_bundle[:40], "must hold certificates in PEM")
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
            f"{path}.lowThresholdPercent", images.low_threshold_percent, "must not be above highThresholdPercent"
        )
