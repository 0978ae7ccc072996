"""The record in the state that the cluster is a drill. `master init --drill` writes it, and nobody may change it."""

from __future__ import annotations

from orchestr8.store.command import Key
from orchestr8.store.view import View

DRILL_KEY = Key("ConfigMap", "kube-system", "orchestr8-drill")
DRILL_CAUSE = "this cluster is a drill: it only reads the backup target, sends no alerts, and reaches no other host"
DRILL_REMEDY = "orchestr8 uninstall --all --force  # on the drill's host, to end the drill"


def is_drill(view: View) -> bool:
    return view.stored(*DRILL_KEY) is not None
