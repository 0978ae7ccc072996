"""Find the git logins that are kept in kube-system, out of the reach of a namespace's users. Pure.

The login that a source calls NAME is the Secret ``git.NAMESPACE.NAME``, if that exists. Its key ``url`` lists the
repositories to which it may be sent. Otherwise anyone who may change the source could send it to their own server.
"""

from __future__ import annotations

from orchestr8.api.core.configuration import Secret
from orchestr8.api.core.namespace import Namespace
from orchestr8.master.state.copy_records import find_original
from orchestr8.store.command import Key
from orchestr8.store.view import View

LOGINS_NAMESPACE, URL_KEY = "kube-system", "url"


def login_key(namespace: str, name: str) -> Key:
    return Key("Secret", LOGINS_NAMESPACE, f"git.{namespace}.{name}")


def find_protected_login(view: View, namespace: str, name: str) -> Secret | None:
    """A login that belongs to an earlier namespace of this name does not count."""
    if (secret := view.get(Secret, *login_key(namespace, name)[1:])) is None:
        return None
    live, owners = view.get(Namespace, "", namespace), secret.metadata.owner_references
    return (
        secret if all(live and each.uid == live.metadata.uid for each in owners if each.kind == "Namespace") else None
    )


def find_login_key(view: View, secret: Key) -> Key | None:
    """Return the protected login that replaces a Secret of a namespace or of its preview, if there is one."""
    if secret.kind != "Secret":
        return None
    for namespace in filter(None, (secret.namespace, find_original(view, secret.namespace))):
        if find_protected_login(view, namespace, secret.name) is not None:
            return login_key(namespace, secret.name)
    return None
