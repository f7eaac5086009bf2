# Every target needs only make and Python >= 3.11, unless its line in `make help-all` names more.
# PYTHON=/path/to/python3 replaces the first one that is found.
SECONDS ?= 30
WORKERS ?= 4
JOBS ?=
COUNT ?= 2000
CASES ?= 6000
ARGS ?=
POOLERS ?= listen poll
BIN := .venv/bin
UV := $(BIN)/uv
READY := .venv/.ready
DEMO := .venv/.demo
SITE := .venv/.site
# The gate's tests. `make test-long` and `make test-timed` have the others.
GATE := -m 'not long and not timed'
SUITES := tests/unit tests/integration tests/system tests/promises
# Paths in ARGS replace those of a target, unless they are the value of an option.
WORDS = $(subst --ignore ,--ignore=,$(subst --deselect ,--deselect=,$(subst ',,$(subst ",,$(ARGS)))))
PATHS = $(filter tests tests/% ./tests/% $(CURDIR)/tests/%,$(WORDS))
SHORT := $(if $(QUICK),-m 'not long')

# The tests start the relay hundreds of times, and each start would compile it again.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
# Every target with a plain name is a command, and not a file.
.PHONY: $(shell awk -F : '/^[a-z-]+:/ {print $$1}' Makefile)

LIST := awk -F ':.*\#\# ' '/^\#\#\# / {print substr($$0, 5)} /^[a-z-]+:.*\#\# / {printf "  make %-13s %s\n", $$1, $$2}'

define find_python
	for python in $(PYTHON) python3 python3.15 python3.14 python3.13 python3.12 python3.11; do \
		"$$python" -c 'import sys, venv, ensurepip; sys.exit(sys.version_info < (3, 11))' 2>/dev/null && break; \
		python=; \
	done; \
	test -n "$$python" || { echo "no Python >= 3.11 with venv found;" \
		"name one with PYTHON=..., or install one (Debian: apt-get install python3-venv)" >&2; exit 1; }
endef

PIP := $(BIN)/python -m pip install --quiet --disable-pip-version-check
# uv takes a quarter of pip's time. It does not read pip's configuration, so pip takes over if uv finds no index.
install = $(UV) pip install --quiet --compile-bytecode --python $(BIN)/python $(1) 2>/dev/null || $(PIP) $(1)

$(UV):
	@echo "preparing .venv (once, less than a minute)" >&2
	@$(find_python); test -x $(BIN)/pip || "$$python" -m venv --clear .venv
	@sed -n '/^uv==/,/[^\\]$$/p' requirements-demo.txt > .venv/uv.txt
	@$(PIP) --only-binary :all: --require-hashes -r .venv/uv.txt || true

# The package itself has no hash, so it is installed after the requirements, which include its build backend.
$(DEMO): requirements-demo.txt pyproject.toml | $(UV)
	@$(call install,--require-hashes -r requirements-demo.txt)
	@$(call install,--no-deps --no-build-isolation -e .)
	@touch $@

$(READY): $(DEMO) requirements-dev.txt
	@echo "adding the development tools to .venv (once, about a minute)" >&2
	@$(call install,--require-hashes -r requirements-dev.txt)
	@touch $@

$(SITE): $(DEMO) requirements-site.txt
	@$(call install,--require-hashes -r requirements-site.txt)
	@touch $@

### Every day

demo: $(DEMO) ## run the demo for SECONDS=30; TENANTS=1: customers' endpoints; JSON=1 ends with a line of JSON
	@$(BIN)/relay demo --seconds $(SECONDS) $(if $(TENANTS),--tenants) $(if $(JSON),--json)

stand: $(DEMO) ## run a PostgreSQL and a receiver to try the relay with, until Ctrl-C
	@$(BIN)/python -m relay.local.stand

psql: $(DEMO) ## open psql in the database of `make stand`
	@$(BIN)/python -m relay.local.stand psql

test: $(READY) ## run the core of the tests, as plain `pytest` does; ARGS=tests/integration/cli runs any path instead
	@$(BIN)/pytest -n $(WORKERS) --no-header $(if $(PATHS),$(GATE)) $(ARGS)

test-rest: $(READY) ## run the other tests of commands, web, endpoints, telemetry, plans, pages and packages (Debian: see .ci/with)
	@$(BIN)/pytest -n $(WORKERS) -m 'not core and not long and not timed' $(if $(PATHS),,$(SUITES)) $(ARGS)

test-long: $(READY) ## run the slow tests that those two leave out, which have the marker `long`; ARGS=
	@$(BIN)/pytest -n $(WORKERS) -m 'long and not timed' $(if $(PATHS),,$(SUITES) tests/release/upgrade) $(ARGS)

test-timed: $(READY) ## run the tests that limit a time, which have the marker `timed`, on a quiet machine; ARGS=
	@$(BIN)/pytest -m timed $(if $(PATHS),,$(SUITES) tests/release/upgrade) $(ARGS)

lint: $(READY) ## check style, types, imports, migrations, the manual's length, and that generated files are current
	@$(BIN)/ruff check .
	@$(BIN)/ruff format --check .
	@$(BIN)/mypy
	@$(BIN)/lint-imports --no-logo
	@$(BIN)/squawk schema/migrations/*.sql
	@$(BIN)/python -m tools.generate --check
	@$(BIN)/python -m tools.words

generate: $(READY) ## write every generated file: references, the catalog, the chart's schema
	@$(BIN)/python -m tools.generate

site: $(SITE) ## build site/ from the pages; fails on a broken link
	@NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --config-file docs/site/mkdocs.yml
	@echo "read it with: $(BIN)/python -m http.server --directory site" >&2

bench: $(READY) ## compare the relay with a textbook queue and with peers; QUICK=1 JOBS= JSON=1
	@$(BIN)/python -m benchmarks $(if $(QUICK),--quick) $(if $(JOBS),--jobs $(JOBS)) $(if $(JSON),--json)

nightly: ## run every check that .ci/run leaves out, as root, in two to three hours; ONLY=chaos for one part
	@bash .ci/nightly $(ONLY)

extended: ## run the very long forms, and the measurements behind the published figures; takes hours; ONLY=bench for one part
	@bash .ci/extended $(ONLY)

venv: $(READY) ## prepare .venv with everything that the other targets need

clean: ## remove .venv, dist, site and caches
	@rm -rf .venv dist site .cache .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache .coverage .coverage-data
	@find . -name __pycache__ -prune -exec rm -rf {} +

help: ## print this list
	@sed '/^### Checks of/,$$d' Makefile | $(LIST)

help-all: ## list the rare targets too: releases, faults, measurements
	@$(LIST) Makefile

### Checks of the tests

# Tests that count calls or limit a time may fail while they are measured, so a failure does not end the run.
coverage: OF = test test-rest
coverage: MEASURED = $(CURDIR)/.coverage-data
coverage: $(READY) ## list the lines and branches of relay/ that the targets OF='test test-rest' do not reach; ADD=1 adds to the last run
	@$(if $(ADD),,rm -rf '$(MEASURED)';) mkdir -p '$(MEASURED)'
	-@TESTS_COVERAGE_FOLDER='$(MEASURED)' PYTHONPATH='$(CURDIR)/tests/support/guard' $(MAKE) --no-print-directory -k $(OF)
	@$(BIN)/coverage combine --quiet $(if $(ADD),--append) '$(MEASURED)'/data.*
	@$(BIN)/coverage report $$(find relay -name '*.py')

### Checks of what is shipped (tests/release)

package-test: $(READY) ## run the wheel's demo in a clean environment with every Python on this machine; QUICK=1: only the newest
	@$(BIN)/pytest $(SHORT) tests/release/package

bare: ## run `make demo` and `make test` in a Debian 12 with only python3-venv and make, as root (Debian: debootstrap); ONLY=user-clone
	@bash tools/bare.sh $(ONLY)

image-test: $(READY) ## build and run the image, and docker-compose.yml, without a daemon (Debian: see .ci/with)
	@$(BIN)/pytest tests/release/image

chart-test: $(READY) ## test the chart with Helm 3 and 4 for Kubernetes 1.27 to 1.37; QUICK=1: only the oldest and newest
	@$(BIN)/pytest -q $(SHORT) tests/release/chart

# Only a KUBECONFIG on make's command line counts: one in the environment may be a cluster that somebody works with.
cluster: NAMED = $(if $(filter command line,$(origin KUBECONFIG)),--kubeconfig '$(KUBECONFIG)')
cluster: $(READY) ## follow docs/deploy/kubernetes.md under load on a throw-away Kubernetes, as root (micromamba; Debian: see .ci/with); QUICK=1 JSON=1 KUBECONFIG=
	@PYTHONPATH=receivers/python exec $(BIN)/python -m tests.release.cluster $(if $(QUICK),--quick) $(if $(JSON),--json) \
		$(NAMED) $(if $(LOAD),--load '$(LOAD)')

upgrade: $(READY) ## migrate the database of each release while its own replicas and producers run; needs the git history
	@$(BIN)/pytest $(GATE) tests/release/upgrade

producers: $(READY) ## run the code of docs/produce in every language (Debian: see .ci/with)
	@$(BIN)/pytest tests/release/languages/test_producers.py tests/release/languages/test_waking.py

receivers: $(READY) ## run the code of docs/receive in every language (Debian: see .ci/with)
	@$(BIN)/pytest tests/release/languages/test_receivers.py tests/release/languages/test_verifiers.py

browser: $(READY) ## test the dashboard and the portal in Chromium (Debian: apt-get install chromium nginx-light npm); QUICK=1: fewer windows
	@$(BIN)/pytest $(SHORT) tests/release/browser/test_stories.py tests/release/browser/test_proxied.py \
		tests/release/browser/test_endpoint_pages.py tests/release/browser/test_missing_order.py \
		tests/release/browser/test_search.py tests/release/browser/test_databases.py tests/release/browser/test_sleep.py \
		tests/release/browser/portal

# The clouds' libraries look for a metadata address, so they get no network. Others than root need a user namespace.
OFFLINE = unshare --net $(if $(filter 0,$(shell id -u)),,--map-current-user --keep-caps) sh -c 'ip link set lo up && exec "$$@"' -
identity: $(READY) ## test cloud identities, proxies and the recipes for bodies against local servers, in a network namespace (micromamba; Debian: see .ci/with); NO_CONDA=1 ARGS=
	@$(if $(NO_CONDA),true,$(BIN)/python -m tests.release.identity.seaweed && $(BIN)/python -m tests.release.identity.services)
	@$(OFFLINE) $(BIN)/pytest $(if $(PATHS),,tests/release/identity) \
		$(if $(NO_CONDA),$(foreach each,signature_v4 recipes,--ignore tests/release/identity/test_$(each).py)) $(ARGS)

identity-cost: $(READY) ## compare the CPU time of a request with each kind of authentication and without; REQUESTS= JSON=1
	@$(OFFLINE) $(BIN)/python -m tests.release.identity.cost $(if $(REQUESTS),--requests $(REQUESTS)) $(if $(JSON),--json)

matrix: $(READY) ## run the database tests once on each PostgreSQL from 14 to 18 and with each Python on this machine; MAJORS= ARGS=
	@$(BIN)/python -m tools.matrix $(if $(MAJORS),--majors $(MAJORS)) $(if $(ARGS),--tests $(ARGS))

versions: $(READY) ## run tests with the lowest and the newest allowed versions of the dependencies; QUICK=1 ONLY=lowest ARGS=
	@$(BIN)/python -m tools.versions --workers $(WORKERS) $(if $(QUICK),--quick) $(if $(ONLY),--only $(ONLY)) $(if $(ARGS),--tests $(ARGS))

### Load and faults (tests/stress)

chaos: SECONDS = 25
chaos: $(READY) ## let SEED= choose an installation and its faults; WITH='sleep pooler' WITHOUT= SECONDS=25 RUNS= ALLOW_LATE=1 JSON=1 ARGS=
	@$(BIN)/python -m tests.stress.chaos --seconds $(SECONDS) $(if $(SEED),--seed $(SEED)) $(if $(RUNS),--runs $(RUNS)) \
		--with $(WITH) --without $(WITHOUT) $(if $(ALLOW_LATE),--allow-late) $(if $(JSON),--json) $(ARGS)

histories: $(READY) ## force COUNT=2000 interleavings, with the claim stopped inside its statement; SEED= JSON=1 BROKEN=1: expect a planted fault
	@$(BIN)/python -m tests.stress.histories --count $(COUNT) $(if $(SEED),--seed $(SEED)) $(if $(BROKEN),--broken) $(if $(JSON),--json)

model: ## check the model of the lane protocol exhaustively with Spin (Debian: apt-get install spin gcc); QUICK=1
	@sh tests/stress/spin/check.sh $(if $(QUICK),--quick)

planted: $(READY) ## plant mistakes in a copy of the repository, and see that a check catches each; QUICK=1 ONLY=seal-changed
	@$(BIN)/python -m tests.stress.planted $(if $(QUICK),--quick) $(ONLY)

fuzz: $(READY) ## try CASES=6000 of hostile rows, configuration, responses, requests and arguments; SEED= JSON=1
	@$(BIN)/python -m tests.stress.fuzz --cases $(CASES) $(if $(SEED),--seed $(SEED)) $(if $(JSON),--json)

faults: $(READY) ## break the network and PostgreSQL under load, as root (Debian: iproute2 iptables); QUICK=1 ONLY='silent or killed'
	@$(BIN)/pytest $(patsubst %,tests/stress/faults/test_%.py,network postgresql disks defaults) $(if $(QUICK),-m quick) $(if $(ONLY),-k '$(ONLY)')

resources: $(READY) ## run a replica short of descriptors and memory, with wrong clocks and a broken log, as root (Debian: iproute2 faketime); QUICK=1
	@$(BIN)/pytest -q $(patsubst %,tests/stress/faults/test_%.py,resources memory) $(if $(QUICK),-m quick)

failover: $(READY) ## lose the primary, switch over and change passwords under load (Debian: patroni etcd-server postgresql-15)
	@$(BIN)/pytest tests/stress/failover/test_takeover.py tests/stress/failover/test_managed.py

rollout: $(READY) ## replace one version with another, and scale from 1 replica to 8 and back, under load; QUICK=1
	@$(BIN)/pytest -s $(SHORT) tests/stress/rollout/test_rollout.py

fleet: $(READY) ## check the limits for the whole fleet while 1 replica becomes 8 and 1 again under load; QUICK=1 JSON=1
	@$(BIN)/python -m tests.stress.fleet $(if $(QUICK),--quick) $(if $(JSON),--json)

crowd: $(READY) ## check that 40, and then 2,000, broken destinations delay no healthy one; QUICK=1 JSON=1
	@$(BIN)/python -m tests.stress.crowd $(if $(QUICK),--quick) $(if $(JSON),--json)

capacity: $(READY) ## measure how much of a small receiver's capacity is used, and how long good jobs wait behind bad ones (Debian: nginx-light gunicorn); JSON=1 ONLY=limit_req
	@$(BIN)/python -m tests.stress.capacity $(if $(JSON),--json) $(if $(ONLY),--only '$(ONLY)')

tenants: $(READY) ## measure what 100,000 endpoints of 20,000 tenants cost, a tenth of them broken; QUICK=1 JSON=1 ONLY=deliveries
	@$(BIN)/python -m benchmarks.tenants $(if $(QUICK),--quick) $(if $(JSON),--json) $(if $(ONLY),--only $(ONLY))

https: $(READY) ## measure what HTTPS costs, and check that a storm of handshakes delays nobody else; QUICK=1 JSON=1 ONLY=peers
	@$(BIN)/python -m benchmarks.https $(if $(QUICK),--quick) $(if $(JSON),--json) $(if $(ONLY),--only $(ONLY))

replay: $(READY) ## replay delivered jobs and backfill a destination while producers go on; QUICK=1 JSON=1
	@$(BIN)/python -m tests.stress.replay $(if $(QUICK),--quick) $(if $(JSON),--json)

harmless: $(READY) ## check that producers with slow commits wait for no lock of the relay, whatever it does; QUICK=1 JSON=1 ONLY=snapshot
	@$(BIN)/python -m tests.stress.harmless $(if $(QUICK),--quick) $(if $(JSON),--json) $(if $(ONLY),--only $(ONLY))

capture: $(READY) ## check a receiver's copy of captured tables under random writes, and measure what a capture costs; QUICK=1 JSON=1 SEED= ONLY=cost MAJORS=
	@$(if $(QUICK)$(ONLY),,$(BIN)/pytest -q tests/stress/capture)
	@$(BIN)/python -m tests.stress.capture $(if $(QUICK),--quick) $(if $(JSON),--json) $(if $(SEED),--seed $(SEED)) \
		$(if $(ONLY),--only $(ONLY)) $(if $(MAJORS),--majors $(MAJORS))

soak: $(READY) ## run a day in production in MINUTES=90, and check promises, findings, alerts and growth (Debian: see .ci/with); QUICK=1 ONLY='outage backlog' SEED= JSON=1
	@exec $(BIN)/python -m tests.stress.soak $(if $(MINUTES),--minutes $(MINUTES)) $(if $(QUICK),--quick) \
		$(if $(ONLY),--only $(ONLY)) $(if $(SEED),--seed $(SEED)) $(if $(JSON),--json)

# The tests of the database hear no NOTIFY through a pooler, so `poll` would only repeat them.
pooled: STATEMENTS = $(addprefix tests/integration/,database engine discards replay databases maintenance)
pooled: $(READY) ## run the core suite through PgBouncer in transaction mode, with LISTEN bypassing it and with polling; POOLERS=pgpool ARGS=
	@for how in $(POOLERS); do RELAY_TEST_POOLER=$$how $(BIN)/pytest -n $(WORKERS) -m 'not timed' \
		$(if $(ARGS),$(ARGS),tests/system/runtime $$(test $$how = poll || echo $(STATEMENTS) --ignore=tests/integration/engine/loops)) || exit 1; done

### Measurements (benchmarks)

# Some systems put the host's name into the environment as NAME.
measure: NAME =
measure: $(READY) ## run the measurement NAME=lanes, or list them all; QUICK=1 JSON=1 ONLY= ARGS=
	@exec $(BIN)/python -m benchmarks.catalog --name='$(NAME)' \
		--quick='$(QUICK)' --json='$(JSON)' --only='$(ONLY)' -- $(ARGS)

### Releases

wheel: $(DEMO) ## build dist/*.whl and dist/*.tar.gz, of the relay and of the modules for producers and receivers
	@$(BIN)/python -m hatchling build
	@cd producers/python && ../../$(BIN)/python -m hatchling build --directory ../../dist
	@cd receivers/python && ../../$(BIN)/python -m hatchling build --directory ../../dist

# These files must not contain the address of a package index.
COMPILE := $(UV) pip compile --quiet --universal --generate-hashes --python-version 3.11 --no-header --no-annotate
requirements: $(UV) ## renew every requirements*.txt; UPGRADE=1 takes the newest versions
	$(COMPILE) $(if $(UPGRADE),--upgrade) pyproject.toml --all-extras --group dev -o requirements-dev.txt
	$(COMPILE) pyproject.toml --extra demo --group build -c requirements-dev.txt -o requirements-demo.txt
	$(COMPILE) pyproject.toml --extra ed25519 --extra endpoints --extra aws --extra google --extra azure -c requirements-dev.txt -o requirements.txt
	$(COMPILE) --group pyproject.toml:site -c requirements-dev.txt -o requirements-site.txt
	$(COMPILE) --group pyproject.toml:peers -c requirements-dev.txt -o benchmarks/peers/requirements.txt
	$(COMPILE) --group pyproject.toml:pgrelay -o benchmarks/peers/requirements-pgrelay.txt

surfaces: $(READY) ## add what programs can now depend on to tests/release/upgrade/surfaces.txt
	@PYTHONPATH=producers/python:receivers/python $(BIN)/python -m tools.surfaces

screenshots: $(READY) ## write docs/images/*.png
	@$(BIN)/pytest tests/release/browser/screenshots.py tests/release/browser/portal/screenshots.py

recording: $(READY) ## write docs/images/demo.svg from a run of the demo
	@$(BIN)/python -m tools.generators.recording
