"""Tests of the arguments of `--restore --at`."""

from __future__ import annotations

import click
import pytest

from orchestr8.cli.hosts.setup.restore_source import RestoreSource
from orchestr8.errors import BadRequest

BUCKET = "s3://bucket/home?endpoint=https://s3.test"


@pytest.fixture(autouse=True)
def keys(monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "id")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")


@pytest.mark.parametrize("source", ["cluster.o8b", "file:///backups", "sftp://keeper@nas/backups"])
def test_a_time_needs_a_bucket(source):
    with pytest.raises(BadRequest, match="--at needs an S3 target"):
        RestoreSource(source, None, None, "1 hour ago")


@pytest.mark.parametrize("time", ["", "soon", "2999-01-01 00:00"])
def test_a_bad_time_is_refused(time):
    with pytest.raises(click.UsageError, match="--at"):
        RestoreSource(BUCKET, None, None, time)


def test_the_label_tells_times_apart_and_is_the_same_on_another_host():
    source = RestoreSource(BUCKET, None, None, "1 hour ago")
    assert RestoreSource(BUCKET, None, None, source.at.isoformat()).label == source.label
    assert len({RestoreSource(BUCKET, None, None, at).label for at in (None, "1 hour ago", "2 hours ago")}) == 3
