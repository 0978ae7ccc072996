# Each target does its own set-up on a fresh Debian 12 or 13 host (root, network to the package registries).
#   make demo        a cluster of three masters and two workers on this host, shown step by step, then taken down
#   make demo KEEP=1 the same, left up; make demo-down takes it down
#   make test        every test;  make check  ruff, mypy, import-linter, dead names;  make bench  figures as JSON
#   make test-vm     the tests that need a real kernel, in virtual machines (ONLY=PART,...: see docs/development/testing.md)
#   make bench-node  what one node does and costs; make bench-api  requests and watches of the HTTPS API;
#   make bench-store the replicated store beside etcd (QUICK=1: one short round; ONLY=PART,...: some parts)
#   make bench-release  the start of a command from the one file, beside that from a virtual environment
#   make bench-ui    the dashboard with 5,000 pods and 20 browsers;  make screenshots  docs/images/
#   make dist        the one file, .deb, wheel, checksums, signature and list of contents, into dist/
#                    (ARCH=aarch64; SIGNING_KEY=FILE: see docs/reference/release.md)
#   make conformance docs/reference/conformance.md, by the tests that it names (ONLY=PATH: by some of them)
SHELL := /bin/bash
# Debian's own interpreter first: it is built with profile and link-time optimisation, and takes a fifth less time.
PYTHON ?= $(shell for each in /usr/bin/python3 python3; do \
  $$each -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null && echo $$each && exit; done; echo python3)
VENV := .venv
BIN := $(VENV)/bin

PACKAGES := podman crun conmon netavark aardvark-dns catatonit nftables iproute2 iptables busybox-static \
            docker-registry conntrack procps curl ca-certificates openssl python3-venv wireguard-tools
TEST_PACKAGES := haproxy caddy pebble wireguard-go mmdebstrap systemd gcc libc6-dev e2fsprogs etcd-server \
                 zstd zsh fish bash-completion mandoc man-db chromium chromium-headless-shell fonts-dejavu-core git \
                 openssh-client tinyproxy-bin microsocks
VM_PACKAGES := qemu-system-x86 qemu-system-arm qemu-utils qemu-user-static mmdebstrap debian-archive-keyring e2fsprogs \
               openssh-client iproute2 busybox-static curl zstd
BENCH_PACKAGES := wrk etcd-server

.PHONY: dist demo demo-down test test-vm check bench bench-api bench-node bench-release bench-store bench-ui screenshots kubernetes-server simulate conformance lock packages test-packages bench-packages store-bench-packages venv clean

demo: venv packages
	$(BIN)/python -m tests.demo up $(if $(KEEP),--keep)

demo-down: venv
	$(BIN)/python -m tests.demo down

test: venv packages test-packages
	@.ci/tests

test-vm: venv
	@.ci/packages $(VM_PACKAGES)
	$(BIN)/python -m tests.vm $(ONLY)

check: venv
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports
	$(BIN)/python -m tests.dead_names

dist: venv
	@.ci/packages zstd
	$(BIN)/python -m distribution $(if $(ARCH),--architecture=$(ARCH)) $(if $(SIGNING_KEY),--signing-key='$(SIGNING_KEY)')

BENCH_OPTIONS = $(if $(QUICK),--quick) $(if $(ONLY),--only $(ONLY))
bench-api: venv packages bench-packages kubernetes-server
	$(BIN)/python -m tests.bench.api $(BENCH_OPTIONS)

bench: venv packages bench-packages
	$(BIN)/python -m tests.bench $(BENCH_OPTIONS)

bench-node: venv packages bench-packages
	$(BIN)/python -m tests.bench.node $(BENCH_OPTIONS)

bench-release: venv packages
	@.ci/packages zstd
	$(BIN)/python -m tests.bench.release $(if $(QUICK),--quick)

bench-ui: venv
	@.ci/packages chromium fonts-dejavu-core
	$(BIN)/python -m tests.bench.dashboard $(if $(QUICK),--quick)

screenshots: venv packages .tmp/fonts
	@.ci/packages chromium fonts-dejavu-core
	$(BIN)/python -m tests.cluster.dashboard.screenshots

bench-store: venv store-bench-packages
	$(BIN)/python -m tests.bench.store $(BENCH_OPTIONS)

# LEVEL: replica, store, cluster, or all (a tenth of the seeds as stores, a twentieth as clusters). FROM: go on from there.
SEEDS ?= 500
FROM ?= 0
LEVEL ?= all
simulate: venv
	$(BIN)/python -m tests.simulation $(LEVEL) --seeds $(SEEDS) --from $(FROM)

conformance: venv packages test-packages
	$(BIN)/python -m tests.conformance $(ONLY)

# -- set-up -----------------------------------------------------------------------------------------
venv: $(VENV)/.done

# python3-venv comes with Debian's own python3 only; another python3 (PYTHON=...) brings its venv along.
# --no-deps: the lock is complete, and Debian 12's pip takes a locked package that is asked for with extras for unlocked.
$(VENV)/.done: requirements.lock pyproject.toml
	@$(PYTHON) -c 'import sys; assert sys.version_info >= (3, 11), "Python 3.11 or newer is needed"'
	@$(PYTHON) -c 'import ensurepip, venv' 2>/dev/null || { echo "installing python3-venv"; apt-get update -qq && apt-get install -y -qq --no-install-recommends python3-venv; }
	@echo "making $(VENV): $$(grep -c == requirements.lock) Python packages, once, a minute or two"
	@$(PYTHON) -m venv $(VENV)
	@set -o pipefail; $(BIN)/pip install --disable-pip-version-check --require-hashes --no-deps -r requirements.lock \
	  | sed -u -n -e 's/^Collecting \([^ ]*\).*/  \1/p' -e 's/^Installing .*/  installing them/p'
	@$(BIN)/pip install -q --disable-pip-version-check --no-deps --no-build-isolation -e .
	@touch $@

# Both lists of exact versions: the tests' and the users'. UPGRADE=1 takes the newest that pyproject.toml allows.
lock:
	$(PYTHON) -m venv .tmp/uv && .tmp/uv/bin/pip install -q --disable-pip-version-check uv
	$(PIN) --generate-hashes --group dev -o requirements.lock $(if $(UPGRADE),--upgrade)
	$(PIN) --no-annotate -c requirements.lock -o constraints.txt
PIN := .tmp/uv/bin/uv pip compile -q --universal --python-version 3.11 --no-header pyproject.toml

packages:
	@.ci/packages $(PACKAGES)

test-packages: .tmp/axe.min.js .tmp/k9s .tmp/traefik .tmp/kubernetes-client .tmp/kubernetes-server .tmp/prometheus .tmp/promtool .tmp/docker-compose .tmp/rsyslog .tmp/sudo
	@.ci/packages $(TEST_PACKAGES)

# Only unpacked, because a host may have others in their place, or want no sudo. Debian's kubectl is an old one.
.tmp/kubernetes-client: UNPACKED := kubernetes-client
.tmp/rsyslog: UNPACKED := rsyslog rsyslog-kubernetes libestr0 libfastjson4 liblognorm5
.tmp/sudo: UNPACKED := sudo
.tmp/fonts: UNPACKED := fonts-inter
# Debian 12 has promtool in the package of Prometheus, Debian 13 in one of its own.
.tmp/promtool: UNPACKED := $$(. /etc/os-release; [ "$$VERSION_ID" = 12 ] && echo prometheus || echo promtool)
.tmp/kubernetes-client .tmp/fonts .tmp/promtool .tmp/rsyslog .tmp/sudo:
	@rm -rf $@.new && mkdir -p $@.new
	@cd $@.new && get="apt-get download -qq $(UNPACKED)"; $$get 2>/dev/null || { apt-get update -qq && $$get; }
	@for each in $@.new/*.deb; do dpkg-deb -x $$each $@.new && rm $$each || exit; done; mv $@.new $@

.tmp/axe.min.js: | venv
	@echo "fetching axe-core from npm"
	@$(BIN)/python -m tests.cluster.dashboard.browser

bench-packages:
	@.ci/packages $(BENCH_PACKAGES)

# The newest that conda-forge has: Kubernetes' servers, Docker Compose, k9s, Traefik, Prometheus (Debian's is too old).
kubernetes-server: .tmp/kubernetes-server
.tmp/k9s .tmp/traefik .tmp/kubernetes-server .tmp/prometheus .tmp/docker-compose: | venv
	@echo "installing $(@F) from conda-forge"
	@rm -rf $@.new && $(BIN)/python -m tests.kubernetes.install $(@F) $@.new
	@mv $@.new $@

store-bench-packages:
	@.ci/packages etcd-server iproute2

clean:
	rm -rf $(VENV) .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
