"""Tests that the models have every Kubernetes field, under its exact name and with a description."""

from __future__ import annotations

import importlib
from collections import Counter
from typing import Any

import msgspec
import pytest

from orchestr8.api import kinds
from orchestr8.api.cluster.image_settings import NewestImage
from orchestr8.api.cluster.network_settings import NodeOverlay
from orchestr8.api.core.events import EventSource, EventsV1Event
from orchestr8.api.custom.definition import JSONSchemaProps
from orchestr8.api.fields import ApiStruct
from orchestr8.api.machinery.shape import Shape, fields_of, reachable
from orchestr8.api.well_known import GROUP
from orchestr8.api.workloads import autoscaling
from orchestr8.api.workloads.replicas import Scale

MODELS = reachable([*(kind.cls for kind in kinds.SERVED), *kinds.BODIES.values()])
_WITHOUT_CLIENT = (GROUP, "metrics.k8s.io")  # the official client has no models for these groups
# Our additions to Node have their own models, in modules that contain no Kubernetes models.
_ALL_THEIRS = [*(kind.cls for kind in kinds.KINDS if kind.group not in _WITHOUT_CLIENT), *kinds.BODIES.values()]
_THEIRS = [
    cls for cls in reachable(_ALL_THEIRS) if cls.__module__ not in (NodeOverlay.__module__, NewestImage.__module__)
]
# Models that the Python client names differently: it adds the group to a name that two groups share.
CLIENT_NAMES = {
    "APIServiceReference": "ApiregistrationV1ServiceReference",
    "ConversionClientConfig": "ApiextensionsV1WebhookClientConfig",
    "ConversionServiceReference": "ApiextensionsV1ServiceReference",
    "ServiceReference": "AdmissionregistrationV1ServiceReference",
    "WebhookClientConfig": "AdmissionregistrationV1WebhookClientConfig",
    "Event": "CoreV1Event",
    "EventSeries": "CoreV1EventSeries",
    "EventsV1Event": "EventsV1Event",
    "EndpointPort": "CoreV1EndpointPort",
    "ContainerResourceClaim": "CoreV1ResourceClaim",
    "CSITokenRequest": "StorageV1TokenRequest",
    "FlowSubject": "FlowcontrolV1Subject",
    "ResourceClaim": "ResourceV1ResourceClaim",
    "SliceEndpointPort": "DiscoveryV1EndpointPort",
    "Subject": "RbacV1Subject",
    "TokenRequest": "AuthenticationV1TokenRequest",
}
CLIENT_SCALARS = {
    "string": "str",
    "integer": "int",
    "boolean": "bool",
    "time": "datetime",
    "bytes": "str",
    "quantity": "str",
    "int-or-string": "object",
}


def client_model(cls: type[ApiStruct]) -> Any:
    models = importlib.import_module("kubernetes.client.models")
    version = "V2" if cls.__module__ == autoscaling.__name__ else "V1"
    return getattr(models, CLIENT_NAMES.get(cls.__name__, f"{version}{cls.__name__}"))


@pytest.mark.parametrize("cls", [*_THEIRS, EventsV1Event], ids=lambda cls: cls.__name__)
def test_a_model_has_the_fields_that_the_official_client_knows(cls: type[ApiStruct]) -> None:
    official = client_model(cls)
    assert set(official.attribute_map.values()) <= set(fields_of(cls))


def spelled(official_type: str) -> str:
    """Normalise the client's type notation, which differs between its releases."""
    return official_type.lower().replace("(", "[").replace(")", "]").replace("bytes", "str")


def form_of(shape: Shape) -> str:
    match shape.form:
        case "list":
            assert shape.item is not None
            return f"list[{form_of(shape.item)}]"
        case "map":
            assert shape.item is not None
            return f"dict[str, {form_of(shape.item)}]"
        case "object":
            assert shape.cls is not None
            return str(client_model(shape.cls).__name__)
        case "free":
            return "any"
    return {
        "string": "str",
        "integer": "int",
        "number": "float",
        "boolean": "bool",
        "time": "datetime",
        "bytes": "str",
        "quantity": "str",
    }.get(shape.scalar, "object")


@pytest.mark.parametrize("cls", _THEIRS, ids=lambda cls: cls.__name__)
def test_a_field_has_the_type_that_the_official_client_knows(cls: type[ApiStruct]) -> None:
    official = client_model(cls)
    for attribute, name in official.attribute_map.items():
        ours = form_of(fields_of(cls)[name].shape)
        loose = cls is JSONSchemaProps and official.openapi_types[attribute] == "object"  # a schema or another type
        if "any" not in ours and not loose:  # "any" marks a field that is known but not modelled
            assert ours.lower() == spelled(official.openapi_types[attribute]), name


@pytest.mark.parametrize("cls", MODELS, ids=lambda cls: cls.__name__)
def test_every_class_and_field_is_described(cls: type[ApiStruct]) -> None:
    assert cls.__doc__
    undescribed = [name for name, field in fields_of(cls).items() if not field.description]
    assert set(undescribed) <= {"apiVersion", "kind"}


def test_a_kind_can_be_found_by_name_class_and_path() -> None:
    for kind in kinds.KINDS:
        assert kinds.by_name(kind.kind) is kind
        assert kinds.by_class(kind.cls) is kind
        assert kinds.by_resource(kind.group, kind.version, kind.plural) is kind
    assert kinds.by_resource("apps", "v1", "pods") is None


def test_required_fields_are_written_even_when_empty() -> None:
    """The Python client rejects responses that lack them."""
    assert msgspec.json.encode(Scale().status) == b'{"replicas":0}'
    assert msgspec.json.encode(EventSource()) == b"{}"


def test_no_kind_is_added_to_a_released_feature_level() -> None:
    """A released master at that level would reject what the other masters apply. A new kind needs a new ``level``."""
    assert Counter(kind.level for kind in kinds.KINDS if kind.level <= 1) == {0: 16, 1: 38}
