"""The weight of an object: its size in bytes, plus a surcharge if it has unusually many values or labels. Pure.

Memory and CPU time depend on the number of JSON values more than on bytes. A label of ten bytes takes several hundred
bytes once it is decoded and indexed. Shares, caches and batches therefore count weight. An ordinary object weighs
exactly its size. The state machine's limits never use the weight, so it may differ between versions.
"""

from __future__ import annotations

import re

_FREE_VALUES = 1_000
_BYTES_PER_FREE_VALUE = 10  # ordinary objects have longer values than this, so only dense ones pay
_VALUE_WEIGHT = 64
_FREE_LABELS = 16
_LABEL_WEIGHT = 192
_LABELS = re.compile(rb'"labels":\{[^}]*')
_UNCOUNTED_BYTES = bytes(set(range(256)) - set(b'",[{'))
_NO_SEPARATORS = _UNCOUNTED_BYTES + b'"'


def count_values(json: bytes) -> int:
    """Return the number of list items and map entries, counting an empty list or map as having one."""
    marks = json.replace(rb"\\", b"").replace(rb"\"", b"").translate(None, _UNCOUNTED_BYTES)
    return sum(map(len, marks.replace(b'""', b"").split(b'"')[::2]))  # every other part is outside a string


def weight_of(json: bytes) -> int:
    weight, free_values = len(json), min(_FREE_VALUES, len(json) // _BYTES_PER_FREE_VALUE)
    if len(json.translate(None, _NO_SEPARATORS)) > free_values:  # an upper bound, since it counts inside strings too
        weight += _VALUE_WEIGHT * max(0, count_values(json) - free_values)
    for labels in _LABELS.findall(json):
        weight += _LABEL_WEIGHT * max(0, labels.count(b",") + 1 - _FREE_LABELS)
    return weight
