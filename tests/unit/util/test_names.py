"""Tests of the source of a master's keys and passwords."""

from random import Random

from orchestr8.util.names import NameGenerator, system_name_generator


def test_production_takes_every_key_directly_from_the_operating_system(monkeypatch):
    monkeypatch.setattr("random._urandom", lambda count: b"k" * count)
    assert system_name_generator().random_bytes(32) == b"k" * 32


def test_seed_determines_the_keys_of_a_simulation():
    first, same, other = (NameGenerator(Random(seed)).random_bytes(32) for seed in (1, 1, 2))
    assert first == same != other
