"""Read the documents that the API returns as typed objects.

A release keeps documents for what it writes, because the planners generate manifests, which the API must validate.
"""

from __future__ import annotations

from typing import Any, TypeVar

import msgspec

from orchestr8.api.encoding import codec
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.objects import Document

T = TypeVar("T", bound=msgspec.Struct)


def as_type(cls: type[T], document: Document) -> T:
    """Return an object or one of its parts. ``msgspec.convert`` cannot fill the fields that hold raw JSON."""
    return msgspec.json.decode(msgspec.json.encode(document), type=cls)


def as_object(document: Document) -> Any:
    """Return the object in the class of its kind."""
    return as_type(codec.class_of(document["kind"]), document)


def with_spec(deployment: Deployment, **changes: Any) -> Deployment:
    return msgspec.structs.replace(deployment, spec=msgspec.structs.replace(deployment.spec, **changes))
