"""The commands to time, as root would type them on a node of the fleet.

Each line of a scenario is a shell command. The lines that start with `orchestr8` are timed, and the others prepare for
them. A scenario needs no other, and removes what it creates. $N is new in each round, because the trash and the history
remember names. $WEB and $WEB2 are two small images, $GIT has manifests, and $HOOK receives alerts.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

_RUNS_A_ROLE = "runs until it is stopped"
_NEEDS_SYSTEMD = "needs systemd, which the lab's hosts lack"
_NEEDS_SSH = "needs hosts with SSH and systemd"
_NEEDS_DRBD = "needs DRBD, which runs only in VMs"
_NEEDS_A_LOSS = "needs a lost host"
_NEEDS_A_PROVIDER = "needs an identity provider"

NOT_TIMED = {
    **dict.fromkeys(("up", "master", "worker"), _RUNS_A_ROLE),
    **dict.fromkeys(("install", "uninstall", "upgrade", "leave", "worker stop"), _NEEDS_SYSTEMD),
    **dict.fromkeys(("node add-master-role", "node remove-master-role"), _NEEDS_SYSTEMD),
    **dict.fromkeys(("cluster create", "cluster add", "cluster destroy", "cluster upgrade-over-ssh"), _NEEDS_SSH),
    **dict.fromkeys(("volume protect", "volume unprotect", "volume recover"), _NEEDS_DRBD),
    **dict.fromkeys(("node fence", "node unfence", "node remove", "node restore", "master recover"), _NEEDS_A_LOSS),
    **dict.fromkeys(("login", "logout", "auth explain"), _NEEDS_A_PROVIDER),
    **dict.fromkeys(("master init", "join", "token for-member"), "sets up a new host, which `make bench-peers` times"),
    "master move": "needs a master whose address has changed",
    "certificate dns check": "needs a DNS provider",
    "volume class add": "needs an NFS server",
    "database upgrade": "needs two major versions of PostgreSQL, and the fleet has one",
    "network rotate-keys": "needs a kernel with WireGuard",
}

_READ = """
orchestr8 get apps -A
orchestr8 get pods -A -o wide
orchestr8 get all -A -o yaml
orchestr8 describe app bakery
orchestr8 describe pods
orchestr8 describe node h1
orchestr8 why app/bakery
orchestr8 status
orchestr8 events -A
orchestr8 top nodes
orchestr8 top apps -A
orchestr8 top pods -A --history
orchestr8 top sites -A
orchestr8 history -A
orchestr8 history deploy/blog
orchestr8 timeline app/blog
orchestr8 timeline -A
orchestr8 audit
orchestr8 audit --user nobody
orchestr8 rollout history app/blog
orchestr8 rollout status app/blog
orchestr8 wait deploy/blog --for=condition=Available
orchestr8 whatif add 3 deploy/florist
orchestr8 whatif drain h1 || test $? = 11
orchestr8 whatif lose h2 || test $? = 11
orchestr8 network show
orchestr8 network reach deploy/blog
orchestr8 network open-ports
orchestr8 doctor || test $? = 1 -o $? = 11
orchestr8 doctor --all || test $? = 1 -o $? = 11
orchestr8 explain deploy.spec.strategy
orchestr8 api-resources
orchestr8 api-versions
orchestr8 kubectl get pods -A
orchestr8 version
orchestr8 completion bash
orchestr8 monitoring rules
orchestr8 monitoring grafana
orchestr8 dashboard
"""
_LOGS = """
orchestr8 logs app/blog
orchestr8 logs app/blog --tail 20
orchestr8 logs app/blog --grep 'order 4711 '
orchestr8 logs app/blog --level error
orchestr8 logs app/blog --requests
"""
_CONTAINERS = """
orchestr8 run box --image $WEB
orchestr8 wait pod/box --for=condition=Ready
orchestr8 debug box --image $WEB -i -- head -1 <<<hello
orchestr8 delete pod box
orchestr8 run once --image $WEB --rm -i --restart Never -- head -1 <<<hello
orchestr8 run echo --image $WEB --stdin --restart Never --attach=false -- head -1
orchestr8 wait pod/echo --for=condition=Ready
orchestr8 attach -i pod/echo <<<hello
orchestr8 delete pod echo
orchestr8 exec app/blog -- true
orchestr8 cp deploy/blog:/var/www/html/wp-includes copied
orchestr8 cp copied deploy/blog:/tmp/copied
orchestr8 port-forward deploy/blog 18080:80 & until curl -s localhost:18080/readme.html; do sleep 0.01; done; kill $!
"""
_WORKLOADS = """
orchestr8 create namespace work-$N
orchestr8 create deployment web --image $WEB --port 8080 -n work-$N
orchestr8 expose deploy/web --port 80 --target-port 8080 -n work-$N
orchestr8 scale deploy/web --replicas 2 --wait -n work-$N
orchestr8 rollout pause deploy/web -n work-$N
orchestr8 set image deploy/web site=$WEB2 -n work-$N
orchestr8 set env deploy/web LEVEL=debug -n work-$N
orchestr8 set resources deploy/web --requests cpu=10m -n work-$N
orchestr8 create serviceaccount robot -n work-$N
orchestr8 set serviceaccount deploy/web robot -n work-$N
orchestr8 rollout resume deploy/web -n work-$N
orchestr8 rollout status deploy/web -n work-$N
orchestr8 rollout undo deploy/web --wait -n work-$N
orchestr8 rollout restart deploy/web -n work-$N
orchestr8 autoscale deploy/web --min 2 --max 3 --cpu 80% -n work-$N
orchestr8 create job once --image $WEB -n work-$N -- true
orchestr8 create cronjob yearly --image $WEB --schedule '0 0 1 1 *' -n work-$N -- true
orchestr8 create pdb web --selector app=web --min-available 1 -n work-$N
orchestr8 delete namespace work-$N --yes
"""
_OBJECTS = """
orchestr8 create namespace objects-$N
orchestr8 example >example.yaml
orchestr8 whatif apply -f example.yaml -n objects-$N
echo '{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"level": "one"}}' >a.json
orchestr8 create -f a.json -n objects-$N
sed -i s/one/two/ a.json
orchestr8 diff -f a.json -n objects-$N || test $? = 1
orchestr8 apply -f a.json -n objects-$N
orchestr8 replace -f a.json -n objects-$N
orchestr8 patch configmap a -p '{"data": {"level": "three"}}' -n objects-$N
orchestr8 edit configmap/a -n objects-$N
orchestr8 label configmap a tier=web -n objects-$N
orchestr8 annotate configmap a owner=ann -n objects-$N
orchestr8 delete configmap a -n objects-$N
orchestr8 revert configmap/a --yes -n objects-$N
orchestr8 create configmap b --from-literal level=one -n objects-$N
orchestr8 create secret generic c --from-literal password=one -n objects-$N
orchestr8 set secret c password=two -n objects-$N
orchestr8 create secret docker-registry d --docker-username ann --docker-password one -n objects-$N
openssl req -x509 -newkey ed25519 -noenc -subj /CN=e.example.test -keyout e.key -out e.crt
orchestr8 create secret tls e --cert e.crt --key e.key -n objects-$N
orchestr8 create service clusterip f --tcp 80 -n objects-$N
orchestr8 create service nodeport g --tcp 80 -n objects-$N
orchestr8 create service loadbalancer h --tcp 8099 -n objects-$N
orchestr8 create service externalname i --external-name db.example.test -n objects-$N
orchestr8 create ingress j --rule 'j.example.test/*=f:80' -n objects-$N
orchestr8 create quota k --hard pods=10 -n objects-$N
orchestr8 create role l --verb get --resource pods -n objects-$N
orchestr8 create rolebinding l --role l --user ann -n objects-$N
orchestr8 create token default -n objects-$N
orchestr8 create clusterrole m --verb get --resource pods
orchestr8 create clusterrolebinding m --clusterrole m --user ann
orchestr8 create priorityclass m --value 10
orchestr8 delete clusterrolebinding/m clusterrole/m priorityclass/m
orchestr8 delete namespace objects-$N --yes
"""
_RELEASES = """
orchestr8 deploy --image $WEB --name shop-$N --port 8080 --host shop-$N.example.test
orchestr8 deploy --image $WEB2 --name shop-$N
orchestr8 rollout follow app/shop-$N
orchestr8 rollback app/shop-$N --yes --wait
! timeout 3 orchestr8 deploy --image $WEB2 --name shop-$N --again --release-command 'sleep 600'
orchestr8 rollout cancel app/shop-$N
orchestr8 delete app shop-$N --yes
"""
_IMAGES = """
mkdir site; printf 'FROM %s\\nCOPY page /www/\\n' $WEB >site/Dockerfile; echo $N >site/page
orchestr8 image build site --name site-$N >built
orchestr8 image share $(<built)
orchestr8 image list
podman pull -q $WEB2; podman save -q -o web.tar $WEB2
orchestr8 image load web.tar --name loaded:$N
orchestr8 image remove loaded:$N $(<built) --yes
"""
_COMPOSE = """
echo "{name: stack-$N, services: {web: {image: '$WEB'}}}" >compose.yaml
orchestr8 compose convert
orchestr8 compose up
orchestr8 compose pull
orchestr8 compose ps
orchestr8 compose logs
orchestr8 compose down --yes
"""
_SOURCES = """
orchestr8 source add $GIT --name manifests-$N
orchestr8 source sync manifests-$N
orchestr8 source list -A
orchestr8 source remove manifests-$N --yes
orchestr8 delete configmap from-git
"""
_DATABASES = """
orchestr8 database list -A
orchestr8 database list-backups db
orchestr8 database shell db <<<'select 1'
orchestr8 database export db -o dump.sql.gz
orchestr8 database create postgres copy-$N
orchestr8 database import copy-$N dump.sql.gz --yes
orchestr8 volume backup copy-$N-postgres18
orchestr8 database restore copy-$N --from latest --yes
orchestr8 database delete copy-$N --yes
"""
_VOLUMES = """
orchestr8 volume list -A
orchestr8 volume backup $BLOG_CLAIM
orchestr8 volume list-backups $BLOG_CLAIM
orchestr8 volume backup $BLOG_CLAIM -o blog.tar
orchestr8 volume restore $BLOG_CLAIM --from latest --yes
orchestr8 get pvc $BLOG_CLAIM -o 'jsonpath={.metadata.annotations.volume\\.kubernetes\\.io/selected-node}' >node
orchestr8 volume move $BLOG_CLAIM --to $(tr 12 21 <node) --stop-pods
orchestr8 volume list --deleted -A
orchestr8 volume purge --all --yes
"""
_COPIES = """
orchestr8 export cluster.yaml
orchestr8 import cluster.yaml --dry-run
orchestr8 export app/blog blog/
orchestr8 import blog/ -n imported-$N --host imported-$N.example.test
orchestr8 clone imported-$N cloned-$N
orchestr8 clone --list
orchestr8 delete namespace imported-$N cloned-$N --yes
"""
_BACKUPS = """
orchestr8 backup target show
orchestr8 backup target remove --yes
orchestr8 backup target set "$BUCKET" --secret s3-keys
orchestr8 backup restic-env $BLOG_CLAIM
orchestr8 backup restic version
orchestr8 backup create
orchestr8 backup list
orchestr8 backup get latest -o state.backup
orchestr8 backup verify latest
orchestr8 backup restore latest --yes
"""
_ALERTS = """
orchestr8 notify add second $HOOK
orchestr8 notify logs second
orchestr8 notify test second
orchestr8 notify list
orchestr8 notify remove second --yes
"""
_NODES = """
orchestr8 cordon h2
orchestr8 taint node h2 trial=yes:NoSchedule
orchestr8 taint node h2 trial-
orchestr8 drain h2 --delete-emptydir-data
orchestr8 uncordon h2
orchestr8 cluster maintenance set 'Sun 03:00-05:00'
orchestr8 cluster maintenance show
orchestr8 cluster maintenance off
"""
_MASTERS = """
orchestr8 master list
orchestr8 master transfer-leadership --to h2
orchestr8 master revoke-vote h3 --force
orchestr8 master grant-vote h3
orchestr8 master add h4 $SPARE --learner
orchestr8 master remove h4 --yes
orchestr8 master transfer-leadership --to h1
orchestr8 token create --quiet >token
orchestr8 token list
orchestr8 token delete $(<token) --yes
orchestr8 cluster set-address 10.77.0.200
orchestr8 cluster unset-address
"""
_ACCESS = """
orchestr8 kubeconfig --viewer jo-$N -o jo.yaml
orchestr8 auth whoami
orchestr8 auth can-i delete pods
orchestr8 certificate revoke jo-$N
orchestr8 auth oidc set https://10.77.0.1:9 --client-id o8 --skip-check
orchestr8 auth oidc show
orchestr8 auth oidc unset
openssl req -new -newkey ed25519 -noenc -subj /CN=jo -keyout jo.key | base64 -w0 >request
echo "{request: $(<request), signerName: kubernetes.io/kube-apiserver-client, usages: [client auth]}" >spec
for a in a b; do echo "{$CSR, metadata: {name: $a}, spec: $(<spec)}" | orchestr8 create -f -; done
orchestr8 certificate approve a
orchestr8 certificate deny b
orchestr8 delete csr a b
echo c2VjcmV0 >tsig
orchestr8 certificate dns set dns.test $RFC2136 --secret-file tsig --acme-directory https://10.77.0.1:9 --skip-check
orchestr8 certificate dns list
orchestr8 certificate dns remove dns.test --yes
orchestr8 certificate acme enable --acme-directory https://10.77.0.1:9
orchestr8 certificate acme disable
orchestr8 certificate ingress-ca blog.example.test
orchestr8 certificate status
"""
_KEYS = """
orchestr8 secrets rotate-key
orchestr8 certificate rotate-ca
orchestr8 kubeconfig --force -o $KUBECONFIG
orchestr8 certificate rotate-ca --finish
"""
# The scenarios that disturb the cluster come last.
SCENARIOS = [
    each.strip().splitlines()
    for each in (
        *(_READ, _LOGS, _CONTAINERS, _WORKLOADS, _OBJECTS, _RELEASES, _IMAGES, _COMPOSE, _SOURCES, _ALERTS, _ACCESS),
        *(_DATABASES, _VOLUMES, _COPIES, _NODES, _MASTERS, _BACKUPS, _KEYS),
    )
]


def is_timed(line: str) -> bool:
    return line.startswith("orchestr8 ")


def select_scenarios(commands: Collection[str]) -> list[Sequence[str]]:
    """Return the scenarios that time one of the commands, such as `logs` or `volume move`. Without any, return all."""
    prefixes = tuple(f"orchestr8 {each} " for each in commands) or ("",)
    return [lines for lines in SCENARIOS if any(f"{each} ".startswith(prefixes) for each in lines)]
