"""Tests of `volume purge` against canned responses. tests/cluster/data/test_trash.py purges real data."""

from tests.support.cli.api_server import status

TRASH = "/orchestr8/v1/trash"


def item(entry_id):
    entry = {"id": entry_id, "origin": {"volume": "pv", "reason": "deleted"}, "trashedAt": "2026-01-02T03:04:05Z"}
    return {"node": "w1", "entry": entry, "remainingSeconds": 60}


def test_an_entry_that_cannot_be_deleted_does_not_keep_the_others(cli, api):
    api.canned["GET", TRASH] = (200, {"items": [item("trash-1"), item("trash-2")], "problems": {}})
    api.canned["DELETE", f"{TRASH}/w1/trash-1"] = (400, status(400, "BadRequest", 'Volume group "data" not found'))
    api.canned["DELETE", f"{TRASH}/w1/trash-2"] = (200, {})
    result = cli("volume purge --all --yes")
    assert (result.exit_code, result.stdout) == (1, "purged trash-2\n")
    assert 'trash-1 on w1: Volume group "data" not found' in result.stderr
    assert "cannot free the space of trash-1" in result.stderr


def test_the_space_that_an_entry_reserves_is_not_called_used(cli, api):
    items = [item("trash-1") | {"sizeBytes": 832 << 20}]
    api.canned["GET", TRASH] = (200, {"items": items, "problems": {}, "nodesWithoutTrash": []})
    api.canned["DELETE", f"{TRASH}/w1/trash-1"] = (200, {})
    titles, row = cli("volume list --deleted").stdout.splitlines()
    assert row[titles.index("ALLOCATED") :].startswith("832 MiB")
    assert "832 MiB allocated" in cli("volume purge --all --yes").stderr
