"""Only the fields that an edit has set reach the live spec."""

import msgspec
import pytest

from orchestr8.api.application import ApplicationSpec
from orchestr8.applications.edited_fields import WHOLE_SPEC, changed_fields, stated_fields, with_fields

MAIL, SPY = {"name": "mail", "command": ["send", "all"]}, {"name": "spy"}
DATA = {"path": "/data", "name": "data", "size": "1Gi"}


def spec(fields):
    return msgspec.convert(fields, ApplicationSpec)


@pytest.mark.parametrize(
    ("live", "failed", "edited", "released"),
    [
        ({"env": {"A": "1"}}, {"env": {"X": "x"}}, {"env": {"X": "x", "B": "2"}}, {"env": {"A": "1", "B": "2"}}),
        ({"env": {"A": "1"}}, {"env": {"A": "1", "X": "x"}}, {"env": {"X": "x"}}, {}),
        ({"env": {"A": "1"}}, {}, {"env": {"B": "2"}}, {"env": {"A": "1", "B": "2"}}),
        ({"hosts": ["a"]}, {"hosts": ["x"]}, {"hosts": ["x", "b"]}, {"hosts": ["a", "b"]}),
        ({"hosts": ["a", "b"]}, {"hosts": ["b", "a"]}, {"hosts": ["b", "a", "c"]}, {"hosts": ["a", "b", "c"]}),
        ({"hosts": ["a", "b"]}, {"hosts": ["a", "b"]}, {"hosts": ["c", "b"]}, {"hosts": ["c", "b"]}),
        ({"hosts": ["a", "b"]}, {"hosts": ["a", "B", "x"]}, {"hosts": ["a", "x"]}, {"hosts": ["a"]}),
        ({"envFrom": ["a", "b"]}, {"envFrom": ["a", "b", "x"]}, {"envFrom": ["b", "a", "x"]}, {"envFrom": ["b", "a"]}),
        (
            {"workers": [MAIL]},
            {"workers": [MAIL | {"command": ["steal"]}, SPY]},
            {"workers": [MAIL | {"command": ["steal"], "replicas": 0}, SPY]},
            {"workers": [MAIL | {"replicas": 0}]},
        ),
        ({"workers": [MAIL]}, {"workers": [MAIL]}, *[{"workers": [MAIL | {"command": ["all", "all"]}]}] * 2),
        ({"volumes": [DATA]}, {}, {"replicas": 0}, {"volumes": [DATA], "replicas": 0}),
        ({"volumes": [DATA]}, {"volumes": [{"path": "/data/"}]}, {}, {}),
        (
            {"source": {"git": {"url": "ours"}}},
            {"source": {"git": {"url": "theirs"}}, "previews": {"branches": ["*"]}},
            {"source": {"git": {"url": "theirs", "branch": "next"}}, "previews": {"branches": ["*"]}},
            {"source": {"git": {"url": "ours", "branch": "next"}}},
        ),
    ],
)
def test_an_edit_on_top_of_a_failed_one_changes_only_its_own_fields(live, failed, edited, released):
    assert with_fields(spec(live), spec(edited), changed_fields(spec(failed), spec(edited))) == spec(released)
    assert with_fields(spec(live), spec(edited), [WHOLE_SPEC]) == spec(edited)
    assert with_fields(spec(live), spec(edited), changed_fields(spec(live), spec(edited))) == spec(edited)


def test_a_manifest_states_its_lists_as_a_whole_and_its_maps_by_key():
    live, manifest = {"hosts": ["a"], "rehearse": True}, {"hosts": ["b"], "env": {"B": "2"}, "rehearse": False}
    written = spec(manifest | {"env": {"B": "2", "X": "x"}, "port": 1})
    assert with_fields(spec(live), written, stated_fields(manifest)) == spec(manifest)
    assert stated_fields(None) == stated_fields({}) == stated_fields("text") == set()


def test_a_field_of_an_item_that_never_took_effect_is_an_error():
    failed, edited = spec({"workers": [SPY]}), spec({"workers": [SPY | {"replicas": 2}]})
    with pytest.raises(msgspec.ValidationError):
        with_fields(spec({}), edited, changed_fields(failed, edited))
