"""Tests of ``cached_by_content``, which shares a result among equal objects."""

from __future__ import annotations

from orchestr8.api.machinery.content_cache import cached_by_content
from orchestr8.api.pods.pod import Container, PodSpec


def test_result_is_cached_for_equal_objects_unless_they_are_large() -> None:
    asked = []

    @cached_by_content
    def images(spec: PodSpec) -> tuple[str | None, ...]:
        asked.append(spec)
        return tuple(container.image for container in spec.containers)

    def spec(image: str) -> PodSpec:
        return PodSpec(containers=(Container(name="c", image=image),))

    assert images(spec("a")) == images(spec("a")) == ("a",)
    assert images(spec("b")) == ("b",)
    assert len(asked) == 2
    long = "x" * 10_000
    assert images(spec(long)) == images(spec(long)) == (long,)
    assert len(asked) == 4, "long ones are not kept"
