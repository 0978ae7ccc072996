from __future__ import annotations

import datetime as dt
import json
from typing import Any

import pytest

from orchestr8.api import kinds
from orchestr8.api.meta import ListMeta, Object, ObjectMeta
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import BadRequest
from orchestr8.master.apiserver.formats import tables
from orchestr8.master.apiserver.formats.tables import IncludeObject, TableForm
from tests.support.apiserver.fakes import get
from tests.support.apiserver.local_api import Api

NOW = dt.datetime(2026, 2, 2, 12, 0, 42, tzinfo=dt.UTC)
POD = Pod(metadata=ObjectMeta(name="a", namespace="x", creation_timestamp=NOW - dt.timedelta(seconds=42)))
KUBECTL = (
    "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json"
)


def table_of(form: IncludeObject = IncludeObject.METADATA, *, with_columns: bool = True) -> dict[str, Any]:
    made = tables.table(kinds.by_name("Pod"), [POD], ListMeta(resource_version="7"), TableForm(form), NOW, with_columns)
    document: dict[str, Any] = json.loads(made)
    return document


@pytest.mark.parametrize(
    ("accept", "query", "form"),
    [
        (KUBECTL, "", TableForm(IncludeObject.METADATA)),
        ("application/json; as=Table; v=v1; g=meta.k8s.io", "includeObject=Object", TableForm(IncludeObject.OBJECT)),
        (KUBECTL, "includeObject=None", TableForm(IncludeObject.NONE)),
        ("application/json", "", None),
        ("application/json", "includeObject=Object", None),
        ("application/json;as=Table;v=v1beta1;g=meta.k8s.io", "", TableForm(IncludeObject.METADATA, "v1beta1")),
        ("application/json;as=Table;v=v2;g=meta.k8s.io", "", None),
        ("application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io", "", None),
        ("", "", None),
    ],
)
def test_accept_header_and_query_select_the_table_form(accept: str, query: str, form: TableForm | None) -> None:
    assert tables.requested_table(get("/api/v1/pods", query, accept=accept)) == form


def test_unknown_include_object_value_is_rejected() -> None:
    with pytest.raises(BadRequest, match="includeObject=Everything"):
        tables.requested_table(get("/api/v1/pods", "includeObject=Everything", accept=KUBECTL))


def test_a_table_has_a_cell_for_each_column_and_the_lists_revision() -> None:
    made = table_of()
    assert (made["kind"], made["apiVersion"]) == ("Table", "meta.k8s.io/v1")
    assert made["metadata"] == {"resourceVersion": "7"}
    cells = dict(zip([column["name"] for column in made["columnDefinitions"]], made["rows"][0]["cells"], strict=True))
    assert (cells["Name"], cells["Age"]) == ("a", "42s")


def test_rows_include_the_requested_object_form() -> None:
    metadata = table_of(IncludeObject.METADATA)["rows"][0]["object"]
    assert (metadata["kind"], metadata["apiVersion"]) == ("PartialObjectMetadata", "meta.k8s.io/v1")
    assert metadata["metadata"]["name"] == "a"
    assert "spec" not in metadata
    whole = table_of(IncludeObject.OBJECT)["rows"][0]["object"]
    assert (whole["kind"], "spec" in whole) == ("Pod", True)
    assert "object" not in table_of(IncludeObject.NONE)["rows"][0]


def test_later_events_of_a_watch_leave_the_columns_out() -> None:
    later = table_of(with_columns=False)
    assert later["columnDefinitions"] == []
    assert later["rows"][0]["cells"][0] == "a"


@pytest.mark.parametrize("form", list(IncludeObject))
def test_a_bookmark_carries_its_revision_in_every_form(form: IncludeObject) -> None:
    mark = Object(api_version="v1", kind="Pod", metadata=ObjectMeta(resource_version="9", annotations={"end": "true"}))
    made = json.loads(tables.bookmark(mark, TableForm(form)))
    assert made["metadata"]["resourceVersion"] == "9"
    assert made["rows"][0]["object"]["metadata"]["resourceVersion"] == "9"
    assert made["rows"][0]["object"]["metadata"]["annotations"] == {"end": "true"}


@pytest.mark.parametrize("kind", [kind.kind for kind in kinds.KINDS if kind.stored])
def test_every_kind_fills_every_column(kind: str) -> None:
    kind_info = kinds.by_name(kind)
    obj = kind_info.cls(metadata=ObjectMeta(name="a"))
    made = json.loads(tables.table(kind_info, [obj], ListMeta(), TableForm(IncludeObject.NONE), NOW))
    assert len(made["rows"][0]["cells"]) == len(made["columnDefinitions"])


@pytest.mark.conformance("API metadata HTTP return")
async def test_table_only_accept_gets_406_for_a_kind_without_a_table(api: Api) -> None:
    path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
    body = {"spec": {"resourceAttributes": {"verb": "get", "resource": "pods"}}}
    assert (await api.call("POST", path, body, accept=KUBECTL.partition(",")[0])).status == 406
    assert (await api.call("POST", path, body, accept=KUBECTL)).status == 201
