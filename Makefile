# Every target needs only make and Python >= 3.15, unless its line in `make help` names more.
# PYTHON=/path/to/python3 replaces the first one that is found.
SECONDS ?= 30
WORKERS ?= 4
JOBS ?=
ARGS ?=
BIN := .venv/bin
UV := $(BIN)/uv
READY := .venv/.ready
DEMO := .venv/.demo
SITE := .venv/.site
# The tests that run in CI. `make nightly` runs the rest.
CI_TESTS := -m 'not long and not timed'
SUITES := tests/unit tests/integration tests/system tests/guarantees tests/stress/helper_tests
# Paths in ARGS replace those of a target, unless they are the value of an option.
WORDS = $(subst --ignore ,--ignore=,$(subst --deselect ,--deselect=,$(subst ',,$(subst ",,$(ARGS)))))
PATHS = $(filter tests tests/% ./tests/% $(CURDIR)/tests/%,$(WORDS))

# The tests start the relay hundreds of times, and each start would compile it again.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
# Every target with a plain name is a command, and not a file.
.PHONY: $(shell awk -F : '/^[a-z-]+:/ {print $$1}' Makefile)

LIST := awk -F ':.*\#\# ' '/^\#\#\# / {print substr($$0, 5)} /^[a-z-]+:.*\#\# / {printf "  make %-14s %s\n", $$1, $$2}'

define find_python
	for python in $(PYTHON) python3 python3.15; do \
		"$$python" -c 'import sys, venv, ensurepip; sys.exit(sys.version_info < (3, 15))' 2>/dev/null && break; \
		python=; \
	done; \
	test -n "$$python" || { echo "no Python >= 3.15 with venv found;" \
		"set PYTHON=/path/to/python3, or install Python (see docs/deploy/installing.md)" >&2; exit 1; }
endef

PIP := $(BIN)/python -m pip install --quiet --disable-pip-version-check
# uv takes a quarter of pip's time. It does not read pip's configuration, so pip takes over if uv finds no index.
# The requirements files list every dependency. Without --no-deps, Debian 12's pip rejects a dependency with an extra,
# such as PyJWT[crypto], as not pinned.
install = $(UV) pip install --quiet --compile-bytecode --python $(BIN)/python $(1) 2>/dev/null || $(PIP) --no-deps $(1)

# `python3 -m venv` may have left a .venv of an older Python, such as the 3.9 of macOS. It is replaced.
TOO_OLD := $(filter True,$(shell $(BIN)/python -c 'import sys; print(sys.version_info < (3, 15))' 2>/dev/null))
.PHONY: $(if $(TOO_OLD),$(UV))

$(UV):
	@echo "preparing .venv (first run only, less than a minute)" >&2
	@$(find_python); test -z "$(TOO_OLD)" -a -x $(BIN)/pip || "$$python" -m venv --clear .venv
	@sed -n '/^uv==/,/[^\\]$$/p' requirements/demo.txt > .venv/uv.txt
	@$(PIP) --only-binary :all: --require-hashes -r .venv/uv.txt || true

# The package itself has no hash, so it is installed after the requirements, which include its build backend.
$(DEMO): requirements/demo.txt pyproject.toml | $(UV)
	@$(call install,--require-hashes -r requirements/demo.txt)
	@$(call install,--no-deps --no-build-isolation -e .)
	@touch $@

$(READY): $(DEMO) requirements/dev.txt
	@echo "adding the development tools to .venv (first run only, about a minute)" >&2
	@$(call install,--require-hashes -r requirements/dev.txt)
	@touch $@

$(SITE): $(DEMO) requirements/site.txt
	@$(call install,--require-hashes -r requirements/site.txt)
	@touch $@

### Common tasks

demo: $(DEMO) ## run the demo (SECONDS=30 sets the duration, TENANTS=1 shows customer endpoints, JSON=1 adds a JSON summary)
	@$(BIN)/relay demo --seconds $(SECONDS) $(if $(TENANTS),--tenants) $(if $(JSON),--json)

dev: $(DEMO) ## start a local PostgreSQL server and webhook receiver for trying the relay (stop with Ctrl-C)
	@$(BIN)/python -m relay.local.devenv

psql: $(DEMO) ## connect psql to the database started by `make dev`
	@$(BIN)/python -m relay.local.devenv psql

test: $(READY) ## run the core tests, like plain `pytest` (ARGS=tests/integration/cli runs that path instead)
	@$(if $(PATHS),,echo "Running the delivery guarantee, engine SQL and unit tests (about 3 minutes on two cores).")
	@$(BIN)/pytest -n $(WORKERS) --no-header $(if $(PATHS),$(CI_TESTS)) $(ARGS)

test-slow: $(READY) ## run the slower integration and system tests (.ci/with lists the Debian packages they need)
	@$(BIN)/pytest -n $(WORKERS) -m 'not core and not long and not timed' $(if $(PATHS),,$(SUITES)) $(ARGS)

# The two halves of test-slow, which .ci/run runs side by side.
test-system: SUITES := tests/system
test-integration: SUITES := $(filter-out tests/system,$(SUITES))
# Three workers suffice, because test-integration is still running when test-system ends.
test-system: WORKERS = 3
test-system test-integration: test-slow

lint: $(READY) ## check style, types, imports and migrations, and verify that generated files are up to date
	@$(BIN)/ruff check .
	@$(BIN)/ruff format --check .
	@$(BIN)/mypy
	@$(BIN)/lint-imports --no-logo
	@$(BIN)/squawk schema/migrations/*.sql
	@$(BIN)/python -m tools.generate --check

generate: $(READY) ## regenerate the reference pages, schema catalog and chart schema (or ONLY=surfaces, screenshots or recording)
	@$(BIN)/python -m tools.generate $(ONLY)

site: $(SITE) ## build the documentation in site/ and check its links
	@NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --config-file docs/site/mkdocs.yml
	@echo "preview the site with: $(BIN)/python -m http.server --directory site" >&2

venv: $(READY) ## create .venv and install the development dependencies

clean: ## remove .venv, dist, site and caches
	@rm -rf .venv dist site .cache .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache .coverage .coverage-data
	@find . -name __pycache__ -prune -exec rm -rf {} +

help: ## print this list
	@$(LIST) Makefile

### Slower checks; `.venv/bin/pytest tests/stress/chaos --seed 1 --length full` runs one scenario

test-upgrade: $(READY) ## test upgrades from earlier releases while their replicas and producers run (requires the git history)
	@$(BIN)/pytest $(CI_TESTS) tests/release/upgrade

nightly: ## run the checks that .ci/run omits (requires root on Debian 12; ONLY='packaging chaos' selects groups or stages)
	@bash .ci/nightly $(ONLY)

release-check: ## run the nightly stages that a release must pass (requires root on Debian 12; ONLY= selects stages)
	@SCOPE=release bash .ci/nightly $(ONLY)

extended: ## run the nightly stages at full length, plus all benchmarks (takes hours; ONLY= selects groups or stages)
	@LENGTH=full bash .ci/nightly $(ONLY)

test-mutation: $(READY) ## run mutation tests on a copy of the repository (options: QUICK=1 ONLY=seal-changed)
	@$(BIN)/pytest -v tests/stress/mutation --length $(if $(QUICK),short,full) $(if $(ONLY),-k '$(subst $() , or ,$(strip $(ONLY)))')

# Tests that count calls or limit a time may fail while they are measured, so a failure does not end the run.
coverage: OF = test test-slow
coverage: MEASURED = $(CURDIR)/.coverage-data
coverage: $(READY) ## list untested lines and branches in relay/ (OF='test test-slow' selects targets, ADD=1 appends to the last run)
	@$(if $(ADD),,rm -rf '$(MEASURED)';) mkdir -p '$(MEASURED)'
	-@TESTS_COVERAGE_FOLDER='$(MEASURED)' PYTHONPATH='$(CURDIR)/tests/support/guard' $(MAKE) --no-print-directory -k $(OF)
	@$(BIN)/coverage combine --quiet $(if $(ADD),--append) '$(MEASURED)'/data.*
	@$(BIN)/coverage report $$(find relay -name '*.py')

### Benchmarks

MEASURE = $(if $(QUICK),--length short) $(if $(JSON),--json) $(if $(ONLY),--only $(ONLY)) $(ARGS)

bench: $(READY) ## run all benchmarks that have published results (options: QUICK=1 ONLY= JOBS= JSON=1)
	@exec $(BIN)/python -m benchmarks bench $(if $(JOBS),--jobs $(JOBS)) $(MEASURE)

# Some systems put the host's name into the environment as NAME.
measure: NAME =
measure: $(READY) ## list the benchmarks, or run one with NAME=lanes (options: QUICK=1 JSON=1 ONLY= ARGS=)
	@exec $(BIN)/python -m benchmarks $(NAME) $(MEASURE)

### Releases

wheel: $(DEMO) ## build wheels and source archives of the relay, producer and receiver packages in dist/
	@$(BIN)/python -m hatchling build
	@cd producers/python && ../../$(BIN)/python -m hatchling build --directory ../../dist
	@cd receivers/python && ../../$(BIN)/python -m hatchling build --directory ../../dist

# These files must not contain the address of a package index.
COMPILE := $(UV) pip compile --quiet --universal --generate-hashes --python-version 3.15 --no-header --no-annotate
requirements: $(UV) ## regenerate the pinned files in requirements/ (UPGRADE=1 upgrades to the latest versions)
	$(COMPILE) $(if $(UPGRADE),--upgrade) pyproject.toml --all-extras --group dev -o requirements/dev.txt
	$(COMPILE) pyproject.toml --extra demo --group build -c requirements/dev.txt -o requirements/demo.txt
	$(COMPILE) pyproject.toml --extra ed25519 --extra endpoints --extra schemas --extra aws --extra google --extra azure -c requirements/dev.txt -o requirements/runtime.txt
	$(COMPILE) $(if $(UPGRADE),--upgrade) --group pyproject.toml:site -c requirements/dev.txt -o requirements/site.txt
	$(COMPILE) $(if $(UPGRADE),--upgrade) --group pyproject.toml:peers -c requirements/dev.txt -o benchmarks/peers/requirements.txt
