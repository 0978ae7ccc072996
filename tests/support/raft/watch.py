"""A state with a short change history, for tests of store watches."""

from __future__ import annotations

from orchestr8.api import kinds
from orchestr8.raft.watch import Signal, StoreWatch, TopicWaiters
from orchestr8.store.changes import ChangeHistory
from orchestr8.store.command import Key, Put, Txn, encode_batch
from orchestr8.store.state import State

MINE = Key("ConfigMap", "default", "mine")


def write(state: State, key: Key) -> None:
    data = f'{{"kind":"{key.kind}","metadata":{{"name":"{key.name}","namespace":"{key.namespace}"}}}}'
    (result,) = state.apply(encode_batch([Txn("", (), (Put(key, data.encode()),))]))
    assert not result.error, result


def remembering(changes: int) -> State:
    state = State(kinds.LEVEL)
    state._history = ChangeHistory(0, changes)
    return state


class Held:
    """A state that notifies its watchers of each write, as a master does."""

    def __init__(self) -> None:
        self.state = remembering(8)
        self.advanced = Signal()
        self.topics = TopicWaiters(lambda: self.state)

    def write(self, key: Key) -> None:
        write(self.state, key)
        self.reported()

    def reported(self) -> None:
        self.advanced.fire()
        self.topics.notify()

    def watch(self, since: int, topic: Key | None) -> StoreWatch:
        return StoreWatch(since, lambda: self.state, self.advanced, self.topics, topic)
