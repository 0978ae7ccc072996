"""Tests of events in the core and events.k8s.io groups: an event written in one group is readable in both."""

from __future__ import annotations

from typing import Any

import pytest
import trio

from orchestr8 import limits
from orchestr8.master.controllers.cleanup import expiry
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.versions.crontabs import control

CORE = "/api/v1/namespaces/default/events"
NEWER = "/apis/events.k8s.io/v1/namespaces/default/events"
POD = {"kind": "Pod", "name": "web", "namespace": "default"}
OLDER_FORM = {
    "metadata": {"name": "old"},
    "involvedObject": POD,
    "message": "pulled",
    "reason": "Pulled",
    "count": 2,
    "source": {"component": "kubelet"},
    "firstTimestamp": "2026-01-02T03:04:05Z",
}
NEWER_FORM: dict[str, Any] = {
    "apiVersion": "events.k8s.io/v1",
    "kind": "Event",
    "metadata": {"name": "new"},
    "eventTime": "2026-01-02T03:04:05.000006Z",
    "regarding": POD,
    "note": "scaled",
    "reason": "Scaled",
    "action": "Scaling",
    "type": "Normal",
    "reportingController": "example.com/scaler",
    "reportingInstance": "scaler-1",
}


async def test_an_event_is_seen_in_both_groups(api: Api) -> None:
    await api.request("POST", CORE, OLDER_FORM)
    made = await api.request("POST", NEWER, NEWER_FORM)
    assert (made["apiVersion"], made["note"]) == ("events.k8s.io/v1", "scaled")
    core_event = await api.request("GET", f"{CORE}/new")
    assert (core_event["apiVersion"], core_event["message"], core_event["involvedObject"]) == ("v1", "scaled", POD)
    assert (
        core_event["reportingComponent"] == "example.com/scaler" and core_event["eventTime"] == NEWER_FORM["eventTime"]
    )
    listed = await api.request("GET", NEWER)
    assert (listed["kind"], listed["apiVersion"]) == ("EventList", "events.k8s.io/v1")
    assert [each["note"] for each in listed["items"]] == ["scaled", "pulled"]
    old = listed["items"][1]
    assert (old["deprecatedCount"], old["deprecatedSource"]) == (2, {"component": "kubelet"})
    assert old["deprecatedFirstTimestamp"] == OLDER_FORM["firstTimestamp"] and old["regarding"] == POD
    chosen = await api.request(
        "GET", f"{NEWER}?fieldSelector=regarding.name=web,reportingController=example.com/scaler"
    )
    assert [each["metadata"]["name"] for each in chosen["items"]] == ["new"]


@pytest.mark.conformance("New Event resource lifecycle, testing a single event")
async def test_events_api_list_patch_update_and_delete(api: Api) -> None:
    made = await api.request("POST", NEWER, NEWER_FORM)
    everywhere = NEWER.replace("namespaces/default/", "")
    chosen = [everywhere, NEWER, f"{NEWER}?fieldSelector=reportingController=example.com/scaler"]
    for path in (*chosen, f"{CORE}?fieldSelector=source=example.com/scaler"):
        assert [each["metadata"]["name"] for each in (await api.request("GET", path))["items"]] == ["new"]
    again = {"count": 2, "lastObservedTime": "2026-01-02T03:05:05.000006Z"}
    strategic = "application/strategic-merge-patch+json"
    await api.request("PATCH", f"{NEWER}/new", {"series": again}, content_type=strategic)
    newer_event = await api.request("GET", f"{NEWER}/new")
    made["metadata"], metadata = newer_event["metadata"], made["metadata"]
    assert newer_event == {**made, "series": again} and metadata["uid"] == newer_event["metadata"]["uid"]
    often = {"count": 100, "lastObservedTime": "2026-01-02T03:06:05.000006Z"}
    await api.request("PUT", f"{NEWER}/new", {**newer_event, "series": often})
    assert (await api.request("GET", f"{NEWER}/new"))["series"] == often
    await api.request("DELETE", f"{NEWER}/new")
    assert (await api.request("GET", everywhere))["items"] == []


@pytest.mark.conformance("New Event resource lifecycle, testing a list of events")
async def test_events_api_delete_collection(api: Api) -> None:
    for name, label in (("a", "mine"), ("b", "mine"), ("c", "other")):
        await api.request("POST", NEWER, {**NEWER_FORM, "metadata": {"name": name, "labels": {"set": label}}})
    mine = f"{NEWER}?labelSelector=set=mine"
    assert [each["metadata"]["name"] for each in (await api.request("GET", mine))["items"]] == ["a", "b"]
    await api.request("DELETE", mine)
    assert [each["metadata"]["name"] for each in (await api.request("GET", NEWER))["items"]] == ["c"]


async def test_watch_returns_events_in_the_requested_group(api: Api, autojump_clock: object) -> None:
    await api.request("POST", CORE, OLDER_FORM)
    seen = await api.call("GET", f"{NEWER}?watch=1&timeoutSeconds=1")
    assert seen.value["type"] == "ADDED" and seen.value["object"]["note"] == "pulled"


async def test_only_the_series_of_an_event_is_mutable(api: Api) -> None:
    await api.request("POST", NEWER, NEWER_FORM)
    series = {"series": {"count": 2, "lastObservedTime": "2026-01-02T03:05:05.000006Z"}}
    again = await api.request("PATCH", f"{NEWER}/new", series, content_type="application/merge-patch+json")
    assert again["series"] == series["series"] and again["note"] == "scaled"
    assert (await api.request("GET", f"{CORE}/new"))["series"]["count"] == 2
    refused = await api.call("PUT", f"{NEWER}/new", {**NEWER_FORM, "note": "other"})
    assert refused.status == 422 and "note" in refused.value["message"]


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("eventTime", None),
        ("action", None),
        ("reportingInstance", "x" * 129),
        ("type", "Bad"),
        ("deprecatedCount", 1),
        ("series", {"count": 1, "lastObservedTime": "2026-01-02T03:04:05.000006Z"}),
    ],
)
async def test_a_new_event_must_be_complete(api: Api, field: str, value: Any) -> None:
    refused = await api.call("POST", NEWER, {**NEWER_FORM, field: value})
    assert refused.status == 422 and refused.value["details"]["causes"][0]["field"].startswith(field)


LONG_AGO = "2001-02-03T04:05:06.000000Z"


@pytest.mark.parametrize(
    ("path", "body"),
    [
        pytest.param(
            NEWER,
            {**NEWER_FORM, "eventTime": LONG_AGO},
            marks=pytest.mark.conformance(
                "New Event resource lifecycle, testing a list of events",
                "New Event resource lifecycle, testing a single event",
            ),
        ),
        pytest.param(
            CORE,
            {**OLDER_FORM, "series": {"count": 9, "lastObservedTime": LONG_AGO}},
            marks=pytest.mark.conformance("Event, manage lifecycle of an Event"),
        ),
    ],
    ids=["newer", "core"],
)
async def test_event_with_an_old_timestamp_is_kept_for_the_full_ttl(
    autojump_clock: object, api: Api, path: str, body: Any
) -> None:
    made = await api.request("POST", path, body)
    for seconds, left in ((limits.EVENT_KEEP_SECONDS - 5, [made]), (10, [])):
        await trio.sleep(seconds)
        control(api, expiry.Events)
        assert (await api.request("GET", path))["items"] == left
