#!/bin/sh
# Move a namespace with its volumes and Helm's releases. See docs/guide/migrate-cluster.md.
# IMAGE needs sh, sleep and tar. NODE is the new node for the volumes; the default is the first.
set -eu
[ $# = 3 ] || { echo "usage: sh move.sh NAMESPACE OLD_CONTEXT NEW_CONTEXT" >&2; exit 2; }
namespace=$1 from=$2 to=$3 work=move-$1
command -v kubectl > /dev/null || kubectl() { orchestr8 kubectl "$@"; }
old() { kubectl --context "$from" -n "$namespace" "$@"; }
new() { orchestr8 --context "$to" -n "$namespace" "$@"; }
fail() { echo "$1" >&2; exit 1; }
umask 077
mkdir -p "$work"

if [ ! -e "$work/running.yaml" ]; then
  taken=$(new get pvc,deployments,statefulsets -o name)
  [ -z "$taken" ] || fail "$namespace is already in use in $to"
  sites=$(old get ingresses -o name)
  [ -z "$sites" ] || [ "$(new get clustersettings cluster -o 'jsonpath={.spec.ingress.enabled}')" = true ] ||
    fail "first enable Ingress in $to: see docs/guide/ingress.md"
  # These cannot be scaled to zero, and would run again before their data has arrived.
  others=$(old get daemonsets,jobs,pods --no-headers \
    -o 'custom-columns=KIND:.kind,NAME:.metadata.name,OWNER:.metadata.ownerReferences[0].kind')
  others=$(echo "$others" | sed -n 's/<none>$//p')
  [ -z "$others" ] || fail "first delete these in $from, and create them in $to afterwards if needed: $others"
  rm -f "$work/unchecked.yaml"
  orchestr8 export "$work/unchecked.yaml" --context "$from" -n "$namespace"
  new import "$work/unchecked.yaml" --dry-run
  mv "$work/unchecked.yaml" "$work/running.yaml"
fi

if [ ! -e "$work/copied" ]; then
  cron_jobs=$(old get cronjobs -o name)
  workloads=$(old get deployments,statefulsets -o name)
  claims=$(old get pvc -o 'jsonpath={.items[?(@.status.phase=="Bound")].metadata.name}')
  node=${NODE:-$(new get nodes -o 'jsonpath={.items[0].metadata.name}')}
  old delete pod move-reader --ignore-not-found
  for each in $cron_jobs; do old patch "$each" -p '{"spec": {"suspend": true}}'; done
  for each in $workloads; do old scale "$each" --replicas 0; done
  for attempt in $(seq 150); do
    pods=$(old get pods -o name --field-selector 'status.phase!=Succeeded,status.phase!=Failed')
    [ -n "$pods" ] || break
    [ "$attempt" != 150 ] || fail "these pods have not stopped: $pods"
    sleep 2
  done
  rm -f "$work/stopped.yaml"
  orchestr8 export "$work/stopped.yaml" --context "$from" -n "$namespace"
  new import "$work/stopped.yaml"
  for claim in $claims; do
    old create -f - <<EOF
apiVersion: v1
kind: Pod
metadata: {name: move-reader}
spec:
  terminationGracePeriodSeconds: 1
  tolerations: [{operator: Exists}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: "$claim"}}]
  containers:
    - name: reader
      image: ${IMAGE:-docker.io/library/busybox:1}
      command: [sleep, "86400"]
      volumeMounts: [{name: data, mountPath: /data, readOnly: true}]
EOF
    old wait pod/move-reader --for condition=Ready --timeout 5m
    old exec move-reader -- tar -C /data -cf - . > "$work/$claim.tar"
    old delete pod move-reader
    new volume restore "$claim" "$work/$claim.tar" --to "$node" --yes
  done
  touch "$work/copied"
fi

[ ! -e "$work/done" ] || fail "$namespace has already moved"
new import "$work/running.yaml"
touch "$work/done"
echo "The application is starting. To check it: orchestr8 status --context $to"
