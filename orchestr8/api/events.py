"""Aliases for programs that import these classes from their location in released versions."""

from orchestr8.api.core.events import Event, EventSeries, EventSource, EventsV1Event

__all__ = ["Event", "EventSeries", "EventSource", "EventsV1Event"]
