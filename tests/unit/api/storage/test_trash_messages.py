import datetime as dt

from orchestr8.api.storage.trash_entry import DELETED, REPLACED, TrashEntry, TrashOrigin
from orchestr8.api.storage.trash_messages import TrashItem, TrashSurvey


def item(reason):
    origin = TrashOrigin(volume="pvc-1", reason=reason, namespace="shop", claim="data")
    entry = TrashEntry(id=reason, origin=origin, trashed_at=dt.datetime(2026, 1, 1, tzinfo=dt.UTC))
    return TrashItem(node="w1", entry=entry, remaining_seconds=1)


def test_only_the_claim_that_owned_a_volume_finds_its_deleted_data():
    survey = TrashSurvey(items=(item(DELETED), item(REPLACED)))
    assert survey.find_deleted("pvc-1", "shop", "data") == item(DELETED)
    assert survey.find_deleted("pvc-1", "other", "data") is None
    assert survey.find_deleted("pvc-1", "shop", "other") is None
    assert survey.find_deleted("pvc-2", "shop", "data") is None
