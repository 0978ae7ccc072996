"""Detect notification channels that are misconfigured or failing. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

from orchestr8.master.notifications import record
from orchestr8.master.notifications.channels import channels
from orchestr8.problems import Problem
from orchestr8.store.view import View


def failing_channels(view: View, now: dt.datetime) -> Iterator[Problem]:
    for channel in channels(view):
        if channel.unusable:
            yield Problem(
                reason="ChannelUnusable",
                cause=f"the channel is misconfigured and receives no notifications: {channel.unusable}",
                hurts=channel.hurts,
                remedy=f"orchestr8 notify remove {channel.typed}  # then add it again",
                lasting=True,
            )
        elif (failure := record.read(view, channel).failure) is not None:
            yield Problem(
                reason="NotificationsFail",
                cause=f"notifications cannot be delivered to this channel: {failure.error}",
                hurts=channel.hurts,
                remedy=f"orchestr8 notify test {channel.typed}  # after fixing the receiver; alerts resume within 5 m",
                since=failure.since,
            )
