"""Records that an administrator has a copy of the recovery key outside the cluster.

The record is an annotation on the key's Secret. It names the key, so it does not count for a key that replaces it.
"""

from __future__ import annotations

from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import with_metadata
from orchestr8.backup import recovery_keys
from orchestr8.backup.key_sync import KEY_NAME, NAMESPACE, shared_key
from orchestr8.backup.protocols import BackupStore
from orchestr8.errors import BadField, BadRequest, Unavailable
from orchestr8.master.state.batches import put, unchanged
from orchestr8.store.command import Txn
from orchestr8.store.view import View
from orchestr8.util.names import NameGenerator

_SAVED = "orchestr8.io/saved-key-id"


def is_key_saved(view: View) -> bool:
    secret, key = view.get(Secret, NAMESPACE, KEY_NAME), shared_key(view)
    return secret is not None and key is not None and secret.metadata.annotations.get(_SAVED) == key.id


async def confirm_key(store: BackupStore, text: str, names: NameGenerator) -> None:
    """Record the copy if ``text`` is the cluster's key. Raises BadRequest, Conflict or Unavailable."""
    try:
        given = recovery_keys.parse(text)
    except BadRequest as error:
        raise BadField(error.message, "recoveryKey") from error
    await store.read_barrier()
    view = store.view()
    secret, key = view.get(Secret, NAMESPACE, KEY_NAME), shared_key(view)
    if secret is None or key is None:
        raise Unavailable("there is no recovery key yet: it is created as soon as a leader is elected")
    if given.id != key.id:
        raise BadField("this key was replaced, or belongs to another cluster: save the present key", "recoveryKey")
    saved = with_metadata(secret, annotations={**secret.metadata.annotations, _SAVED: key.id})
    await store.propose(Txn(names.uid(), (unchanged(secret),), (put(saved),)))
