# Every target does its own setup on a fresh Debian 12 or 13 host that can reach the package registries.
#
#   make demo          Run three masters and two workers on this host (KEEP=1 leaves them up until `make demo-down`)
#   make check         Run the linters and type checkers
#   make test-unit     Run the unit tests, except those marked as slow (SLOW=1 includes them); needs no root
#   make test          Run all unit tests, then the main job on a real cluster
#   make test-changed  Run the checks, and the tests of the areas that changed (SINCE=COMMIT, DRY_RUN=1)
#   make test-all      Run the parts that are not green, with fresh seeds (ONLY=PART,..., SEED=N, DRY_RUN=1)
#   make test-system   Run the system tests (QUICK=1, ONLY=PART,...: see docs/development/testing.md)
#   make test-vm       Run the tests that need their own kernel, in virtual machines (ONLY=PART,...)
#   make test-podman   Run the runtime's tests with Podman from conda-forge (PODMAN='4.8.1 5.8.2')
#   make test-debian   Run `make demo` and `make test` on a minimal Debian (RELEASE=bookworm or trixie)
#   make simulate      Run the fault simulations with more seeds (SEEDS=N, FROM=N, LEVEL=NAME)
#   make fuzz          Fuzz our own parsers, outside CI (ONLY=TARGET,..., CPU_SECONDS=N)
#   make dist          Build the binary, the .deb and the wheel in dist/ (ARCH=aarch64, SIGNING_KEY=FILE)
#
#   make bench, bench-api, bench-node, bench-peers, bench-scale, bench-store, bench-release, bench-replicated, bench-ui
#                      Run benchmarks (QUICK=1, ONLY=PART,...: see docs/development/benchmarks.md)
#   make conformance   Regenerate the conformance pages by running their tests (ONLY=PATH)
#   make screenshots   Regenerate docs/images/
#   make lock          Regenerate requirements.lock and constraints.txt (UPGRADE=1)
SHELL := /bin/bash
# Prefer Debian's interpreter: it is built with profile-guided and link-time optimisation, and is a fifth faster.
PYTHON ?= $(shell for each in /usr/bin/python3 python3; do \
  $$each -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null && echo $$each && exit; done; echo python3)
override QUICK := $(filter-out 0,$(QUICK))
VENV := .venv
BIN := $(VENV)/bin
PYTEST := env -u PYTHONDONTWRITEBYTECODE $(BIN)/pytest -q -p no:cacheprovider

PACKAGES := podman crun conmon netavark aardvark-dns catatonit nftables iproute2 iptables busybox-static \
            docker-registry conntrack procps curl ca-certificates openssl python3-venv wireguard-tools btrfs-progs \
            haproxy
TEST_PACKAGES := pebble wireguard-go mmdebstrap systemd gcc libc6-dev e2fsprogs etcd-server \
                 zstd zsh fish bash-completion mandoc man-db chromium chromium-headless-shell fonts-dejavu-core git \
                 openssh-client tinyproxy-bin microsocks postgresql knot redis-server ruby-kubeclient \
                 dnf rpm createrepo-c gnupg libpq-dev jq
VM_PACKAGES := qemu-system-x86 qemu-system-arm qemu-utils qemu-user-static mmdebstrap debian-archive-keyring e2fsprogs \
               openssh-client iproute2 busybox-static curl zstd gcc libc6-dev
BENCH_PACKAGES := wrk etcd-server

.PHONY: dist demo demo-down test test-unit test-changed test-all test-system test-vm test-podman test-debian check bench bench-api bench-node bench-peers bench-release bench-replicated bench-scale bench-store bench-ui screenshots kubernetes-server database-servers simulate fuzz conformance lock packages check-packages test-packages install-packages previous-root newest-libraries podman-packages debian-packages vm-images vm-packages replicated-packages bench-packages store-bench-packages venv clean

demo: venv packages
	$(BIN)/python -m tests.demo up $(if $(filter-out 0,$(KEEP)),--keep)

demo-down: venv
	$(BIN)/python -m tests.demo down

# A test that hangs prints its stack and fails, instead of blocking the run.
UNIT_TESTS := $(PYTEST) --numprocesses=auto --dist=loadfile --cpu-report=.tmp/results/unit.cpu.json tests/unit \
              -o faulthandler_timeout=300 -o faulthandler_exit_on_timeout=true
test-unit: venv
	$(UNIT_TESTS) $(if $(filter-out 0,$(SLOW)),,-m 'not slow')

test: venv packages
	$(UNIT_TESTS)
	$(PYTEST) --cpu-report=.tmp/results/demo.cpu.json tests/demo

# The runner calls the setup targets of each part that it starts. With `exec`, make passes SIGTERM on to it.
RUNNER := exec $(BIN)/python -m tests.runner
override DRY_RUN := $(if $(filter-out 0,$(DRY_RUN)),--dry-run)
test-changed: venv
	$(if $(ONLY),$(error test-changed selects the parts itself: use `make test-system ONLY=$(ONLY)`))
	@$(RUNNER) changed --since='$(SINCE)' $(DRY_RUN)

test-all: venv
	@$(RUNNER) all --only='$(ONLY)' --seed='$(SEED)' $(DRY_RUN)

test-system: venv
	@$(RUNNER) system --only='$(ONLY)' $(if $(QUICK),--quick) $(DRY_RUN)

test-debian: debian-packages
	$(BIN)/python -m tests.install.fresh_clone $(RELEASE)

test-vm: vm-images
	$(BIN)/python -m tests.vm $(ONLY)

PODMAN ?= 4.8.1 5.8.2
podman-packages: venv packages .tmp/crun/.done $(PODMAN:%=.tmp/podman-%/only)
test-podman: podman-packages
	@for each in $(PODMAN); do O8_PODMAN=$$each $(PYTEST) tests/cluster/runtime || exit; done

# Debian 12's crun rejects the container configurations of Podman 5. This build cannot be moved once it is installed.
.tmp/crun/.done: | venv
	@mkdir -p .tmp && rm -rf $(@D) && $(BIN)/python -m tests.kubernetes.install crun $(@D) --dependencies && touch $@

# The directory `only` holds just Podman, so that the programs among its dependencies do not replace the host's.
.tmp/podman-%/only: | venv
	@echo "installing Podman $* from conda-forge"
	@mkdir -p .tmp && rm -rf $(@D) && $(BIN)/python -m tests.kubernetes.install podman==$* $(@D) --dependencies
	@mkdir $@ && ln -s ../bin/podman $@

check-packages: venv .tmp/actionlint .tmp/biome .tmp/typescript
check: check-packages
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	@! grep -rnE --include='*.py' '\.rglob\(|[)a-z_]\.glob\(.*\*\*|Path\(.*\)\.walk\(' orchestr8 \
	  || { echo "these walks recurse: use orchestr8.util.trees"; exit 1; }
	$(BIN)/mypy
	$(BIN)/lint-imports
	.tmp/actionlint/bin/actionlint
	cd orchestr8/dashboard && $(CURDIR)/.tmp/biome/biome ci --error-on-warnings .
	.tmp/typescript/lib/tsc -p orchestr8/dashboard
	$(BIN)/python -m tests.tools.dead_names
	$(BIN)/python -m tests.tools.variable_patterns

dist: venv
	@.ci/packages zstd
	$(BIN)/python -m bundle $(if $(ARCH),--architecture=$(ARCH)) $(if $(SIGNING_KEY),--signing-key='$(SIGNING_KEY)')

BENCH_OPTIONS = $(if $(QUICK),--quick) $(if $(ONLY),--only $(ONLY))
bench-api: venv packages bench-packages kubernetes-server
	$(BIN)/python -m tests.bench.api $(BENCH_OPTIONS)

bench: venv packages bench-packages test-packages install-packages .tmp/django \
       $(if $(findstring fleet,$(ONLY))$(findstring everything,$(ONLY)),fleet-packages)
	$(BIN)/python -m tests.bench $(BENCH_OPTIONS) $(if $(COMMANDS),--commands '$(COMMANDS)')

bench-node: venv packages bench-packages
	$(BIN)/python -m tests.bench.node $(BENCH_OPTIONS)

bench-peers: venv packages .tmp/docker-engine .tmp/nomad
	$(BIN)/python -m tests.bench.peers $(BENCH_OPTIONS) $(if $(SYSTEMS),--systems $(SYSTEMS)) $(if $(ROUNDS),--rounds $(ROUNDS))

bench-scale: venv packages bench-packages install-packages kubernetes-server
	@.ci/packages chromium-headless-shell fonts-dejavu-core
	$(BIN)/python -m tests.bench.scale $(BENCH_OPTIONS)

bench-release: venv packages install-packages .tmp/pinned-libraries
	$(BIN)/python -m tests.bench.release $(if $(QUICK),--quick)

bench-ui: venv
	@.ci/packages chromium chromium-headless-shell fonts-dejavu-core
	$(BIN)/python -m tests.bench.dashboard $(if $(QUICK),--quick) $(if $(ONLY),--only $(ONLY))

screenshots: venv packages .tmp/fonts
	@.ci/packages chromium fonts-dejavu-core
	$(BIN)/python -m tests.cluster.dashboard.screenshots

bench-replicated: override ONLY := replicated
bench-replicated: vm-images replicated-packages
	$(BIN)/python -m tests.vm.replicated.bench

bench-store: venv store-bench-packages
	$(BIN)/python -m tests.bench.store $(BENCH_OPTIONS)

# LEVEL is replica, store, cluster, replication or all (a tenth as many stores and a twentieth as many clusters).
SEEDS ?= 500
FROM ?= 0
LEVEL ?= all
simulate: venv
	$(BIN)/python -m tests.simulation $(LEVEL) --seeds $(SEEDS) --from $(FROM)

# Atheris is kept out of the virtual environment, because only this target needs it.
CPU_SECONDS ?= 600
fuzz: venv .tmp/atheris
	PYTHONPATH=.tmp/atheris $(BIN)/python -m tests.fuzz --seconds $(CPU_SECONDS) $(ONLY)

.tmp/atheris: | venv
	@$(BIN)/pip install -q --disable-pip-version-check --no-deps --target $@.new --upgrade atheris==3.0.0 && mv $@.new $@

conformance: venv packages test-packages
	$(BIN)/python -m tests.conformance $(ONLY)

# -- setup ------------------------------------------------------------------------------------------
venv: $(VENV)/.done

# Only Debian's python3 needs python3-venv. --no-deps is safe because the lock file is complete, and necessary because
# Debian 12's pip treats a locked package as unpinned when another package requires it with extras.
$(VENV)/.done: requirements.lock pyproject.toml
	@$(PYTHON) -c 'import sys; assert sys.version_info >= (3, 11), "Python 3.11 or newer is needed"'
	@$(PYTHON) -c 'import ensurepip, venv' 2>/dev/null || { echo "installing python3-venv"; apt-get update -qq && apt-get install -y -qq --no-install-recommends python3-venv; }
	@echo "creating $(VENV) with $$(grep -c == requirements.lock) Python packages; this takes a minute or two"
	@$(PYTHON) -m venv $(VENV)
	@set -o pipefail; $(BIN)/pip install --disable-pip-version-check --require-hashes --no-deps -r requirements.lock \
	  | sed -u -n -e 's/^Collecting \([^ ]*\).*/  \1/p' -e 's/^Installing .*/  installing them/p'
	@$(BIN)/pip install -q --disable-pip-version-check --no-deps --no-build-isolation -e .
	@touch $@

# Pins exact versions for the tests and for users. UPGRADE=1 picks the newest that pyproject.toml allows.
lock:
	$(PYTHON) -m venv .tmp/uv && .tmp/uv/bin/pip install -q --disable-pip-version-check uv
	$(PIN) --generate-hashes --group dev -o requirements.lock $(if $(UPGRADE),--upgrade)
	$(PIN) --no-annotate -c requirements.lock -o constraints.txt
PIN := .tmp/uv/bin/uv pip compile -q --universal --python-version 3.11 --no-header pyproject.toml

packages:
	@.ci/packages $(PACKAGES)

test-packages: venv database-servers .tmp/axe.min.js .tmp/k9s .tmp/traefik .tmp/kubernetes-client .tmp/kubernetes-server .tmp/prometheus .tmp/promtool .tmp/docker-compose .tmp/docker-engine .tmp/rsyslog .tmp/sudo .tmp/restic .tmp/garage .tmp/minio-server .tmp/ntfy .tmp/age .tmp/go-sops .tmp/oauth2-proxy .tmp/sshd .tmp/oidc-provider .tmp/argocd-cli .tmp/opentofu .tmp/terraform-provider-kubernetes
	@.ci/packages $(TEST_PACKAGES)
	@$(BIN)/python -m tests.downloads programs && touch .tmp/test-packages.done

# Debian 12 and 13 with systemd, and everything that goes into the binary.
install-packages: debian-packages
	@$(BIN)/python -m tests.downloads install

previous-root: install-packages
	@$(BIN)/python -m tests.downloads previous-root

debian-packages: venv
	@.ci/packages mmdebstrap debian-archive-keyring zstd

# The libraries that `pip install .` would choose today, and those that it chooses with constraints.txt.
WHEELS = rm -rf $(1).new $(1) && $(BIN)/pip wheel -q --disable-pip-version-check --use-pep517 -w $(1).new $(2) . \
         && mv $(1).new $(1)
newest-libraries: venv
	@$(call WHEELS,.tmp/newest-libraries)

.tmp/pinned-libraries: constraints.txt | venv
	@$(call WHEELS,$@,-c constraints.txt)

# The libraries of the Django application that the tests update. They run only in its image.
.tmp/django: | venv
	@rm -rf $@.new && $(BIN)/pip install -q --disable-pip-version-check --no-deps --target $@.new \
	  django==5.2.7 asgiref==3.9.1 sqlparse==0.5.3 psycopg2-binary==2.9.10 gunicorn==23.0.0 packaging==25.0 && mv $@.new $@

.PHONY: starter-projects
starter-projects: venv
	@.ci/packages mmdebstrap debian-archive-keyring
	@$(BIN)/python -m tests.support.cluster.starter_projects

# Only the slow tests run the whole fleet. APPLICATIONS=NAME,... downloads a part of it.
.PHONY: fleet-packages whole-fleet-packages
fleet-packages: debian-packages
	@$(BIN)/python -m tests.fleet.setup --quick

whole-fleet-packages: debian-packages
	@$(BIN)/python -m tests.fleet.setup $(if $(APPLICATIONS),--applications=$(APPLICATIONS))

.PHONY: dump-servers
dump-servers: venv
	@$(BIN)/python -m tests.integration.applications.databases.dump_servers

.tmp/haproxy-%: | venv
	@$(BIN)/python -m tests.support.haproxy_releases $* $@

# The tests build their database images from these. PostgreSQL cannot be moved once it is installed.
database-servers: .tmp/postgresql/.done .tmp/valkey-server/.done .tmp/mariadb .tmp/mariadb-backup
.tmp/postgresql/.done: PINNED := ==18.6
.tmp/postgresql/.done .tmp/valkey-server/.done: | venv
	@echo "installing $(notdir $(@D)) from conda-forge"
	@mkdir -p .tmp && rm -rf $(@D) && $(BIN)/python -m tests.kubernetes.install $(notdir $(@D))$(PINNED) $(@D) --dependencies
	@touch $@

# These are unpacked, not installed, so that they replace nothing on the host. Debian's kubectl serves as an old client.
.tmp/kubernetes-client: UNPACKED := kubernetes-client
.tmp/rsyslog: UNPACKED := rsyslog rsyslog-kubernetes libestr0 libfastjson4 liblognorm5
.tmp/sudo: UNPACKED := sudo
.tmp/sshd: UNPACKED := openssh-server libwrap0 $$(. /etc/os-release; [ "$$VERSION_ID" = 12 ] || echo libwtmpdb0)
.tmp/mariadb: UNPACKED := mariadb-server mariadb-server-core mariadb-client mariadb-client-core liburing2 libnuma1 \
                          libncurses6 libedit2 $$(. /etc/os-release; [ "$$VERSION_ID" = 12 ] && echo libaio1 || echo libaio1t64)
.tmp/mariadb-backup: UNPACKED := mariadb-backup
.tmp/docker-engine: UNPACKED := docker.io containerd runc $$(. /etc/os-release; [ "$$VERSION_ID" = 12 ] && echo libdevmapper1.02.1 || echo docker-cli)
.tmp/fonts: UNPACKED := fonts-inter
# Debian 12 has promtool in the package of Prometheus, Debian 13 in one of its own.
.tmp/promtool: UNPACKED := $$(. /etc/os-release; [ "$$VERSION_ID" = 12 ] && echo prometheus || echo promtool)
.tmp/docker-engine .tmp/kubernetes-client .tmp/fonts .tmp/mariadb .tmp/mariadb-backup .tmp/promtool .tmp/rsyslog .tmp/sudo .tmp/sshd:
	@rm -rf $@.new && mkdir -p $@.new
	@cd $@.new && get="apt-get download -qq $(UNPACKED)"; $$get 2>/dev/null || { apt-get update -qq && $$get; }
	@for each in $@.new/*.deb; do dpkg-deb -x $$each $@.new && rm $$each || exit; done; mv $@.new $@

# Native programs from npm, with pinned versions and checksums. They do not need Node.js.
.tmp/biome .tmp/typescript: tests/tools/dashboard_tools.py | venv
	@echo "fetching $(@F) from npm"
	@mkdir -p $(@D) && $(BIN)/python -m tests.tools.dashboard_tools $(@F) $@

.tmp/oidc-provider: tests/support/identity_provider/packages.txt | venv
	@echo "fetching $(@F) from npm"
	@$(BIN)/python -m tests.support.identity_provider.install $@

.tmp/axe.min.js: | venv
	@echo "fetching axe-core from npm"
	@$(BIN)/python -m tests.cluster.dashboard.browser

# The replicated parts run their masters and a registry on this host.
vm-images: venv vm-packages $(if $(findstring replicated,$(ONLY)),replicated-packages) \
           $(if $(findstring ufw,$(ONLY)),.tmp/docker-compose)
	@$(BIN)/python -m tests.vm.prepare $(ONLY)

vm-packages:
	@.ci/packages $(VM_PACKAGES)

replicated-packages: packages .tmp/restic .tmp/garage
	@.ci/packages postgresql libpq-dev

bench-packages:
	@.ci/packages $(BENCH_PACKAGES)

# Builds from conda-forge, for programs that Debian lacks or has only in an old version. The newest, unless pinned here.
kubernetes-server: .tmp/kubernetes-server
.tmp/argocd-cli: PINNED := ==3.4.3
.tmp/nomad: PINNED := ==1.11.3
.tmp/opentofu: PINNED := ==1.11.5
.tmp/terraform-provider-kubernetes: PINNED := ==3.1.0
.tmp/actionlint .tmp/nomad .tmp/k9s .tmp/traefik .tmp/kubernetes-server .tmp/prometheus .tmp/docker-compose .tmp/restic .tmp/garage .tmp/minio-server .tmp/ntfy .tmp/age .tmp/go-sops .tmp/oauth2-proxy .tmp/argocd-cli .tmp/opentofu .tmp/terraform-provider-kubernetes: | venv
	@echo "installing $(@F) from conda-forge"
	@mkdir -p $(@D) && rm -rf $@.new && $(BIN)/python -m tests.kubernetes.install $(@F)$(PINNED) $@.new
	@mv $@.new $@

store-bench-packages:
	@.ci/packages etcd-server iproute2

clean:
	rm -rf $(VENV) .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
