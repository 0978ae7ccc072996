"""Random destructive commands against the application "shop" and its database "db", and a record to compare with."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from random import Random

RECORDED = "get deploy,svc,ingress,secret,networkpolicy,cronjob,pvc -o json"


def destructive_commands(random: Random, claims: Sequence[str], others: Sequence[str]) -> Iterator[str]:
    """Yield commands forever. Many fail once their object is gone, so some create another one under its name."""
    while True:
        number, claim, name = random.randrange(10**6), random.choice(claims), random.choice(("shop", "db"))
        secret = random.choice(("db", "keys"))
        edits = (
            f"set env deploy/{name} BROKEN={number}",
            f"set image deploy/{name} *=localhost/missing:{number}",
            f"scale deploy/{name} --replicas {random.choice((0, 1))}",
            f"rollout pause deploy/{name}",
            f"""patch secret/{secret} --type merge -p '{{"stringData": {{"DATABASE_URL": "{number}"}}}}'""",
            f"""patch secret/{secret} --type merge -p '{{"immutable": true}}'""",
            f"""patch svc/{name} --type merge -p '{{"spec": {{"selector": {{"lost": "n{number}"}}}}}}'""",
            f"annotate pvc/{claim} --overwrite orchestr8.io/backup-retention=last=1",
            f"annotate pvc/{claim} --overwrite orchestr8.io/backup=false",
            f"create secret generic {secret} --from-literal OTHER={number}",
            f"create deployment {name} --image localhost/missing:{number}",
            *others,
        )
        doomed = (f"pvc/{claim}", f"deploy/{name}", f"svc/{name}", f"secret/{secret}", "app/shop", "rs --all")
        deletions = (*(f"delete {each} --wait=false" for each in doomed), "database delete db --yes")
        yield random.choice(deletions if random.random() < 0.2 else edits)


def record_of(listing: str) -> dict[str, object]:
    """Return the output of RECORDED without the fields that the cluster assigns."""
    record = {}
    for each in json.loads(listing)["items"]:
        metadata = each.pop("metadata")
        each.pop("status", None)
        for field in ("clusterIP", "clusterIPs", "volumeName"):
            each.get("spec", {}).pop(field, None)
        annotations = {key: text for key, text in metadata.get("annotations", {}).items() if "kubernetes.io" not in key}
        state = metadata.get("labels"), annotations, metadata.get("deletionTimestamp")
        record[f"{each['kind']}/{metadata['name']}"] = each, *state
    return record
