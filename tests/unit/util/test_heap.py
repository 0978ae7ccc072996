"""Tests of the schedule of full garbage collections."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from orchestr8.util import heap


@pytest.mark.parametrize(("cost_seconds", "expected"), [(0, 100), (0.3, 10)])
def test_costly_collections_are_rarer(monkeypatch, cost_seconds, expected):
    work, collections = [], []
    monkeypatch.setattr(heap, "time", SimpleNamespace(process_time=lambda: sum(work) + sum(collections)))
    monkeypatch.setattr(heap, "gc", SimpleNamespace(collect=lambda: collections.append(cost_seconds)))
    collector = heap.CycleCollector()
    for _ in range(1000):
        work.append(1)
        collector.collect_if_due()
    assert len(collections) == expected
