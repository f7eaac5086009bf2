# Targets that the pages of earlier releases name. Each prints its successor and fails, so that no script takes it for a
# check that has passed.
PYTEST := .venv/bin/pytest

SCENARIOS := capacity capture chaos crowd failover faults fleet fuzz harmless histories replay rollout soak
$(SCENARIOS): SUCCESSOR = $(PYTEST) tests/stress/$@ [--seed N] [--length long]

SHIPPED := browser cluster
$(SHIPPED): SUCCESSOR = $(PYTEST) tests/release/$@ [--length long]

PARTS := bare identity matrix pooled test-long test-timed versions
$(PARTS): SUCCESSOR = make nightly ONLY=$(patsubst test-%,%,$@)

BENCHMARKS := backlog commits databases hanging https kept lanes latest portal-pages profile rate sleep snapshot \
	tenants tracing
$(BENCHMARKS): SUCCESSOR = make measure NAME=$@

GENERATORS := recording screenshots surfaces
$(GENERATORS): SUCCESSOR = make generate ONLY=$@

OTHERS := bodies catalog chart-docs chart-test docs held help-all identity-cost image-test incident model \
	package-test pages producers receivers resources retain sample transport troubles
catalog chart-docs docs: SUCCESSOR = make generate
chart-test image-test package-test: SUCCESSOR = $(PYTEST) tests/release/$(@:-test=)
producers receivers: SUCCESSOR = $(PYTEST) tests/release/languages
model: SUCCESSOR = $(PYTEST) tests/stress/spin [--length long]
incident: SUCCESSOR = $(PYTEST) tests/stress/incident --length long
resources: SUCCESSOR = $(PYTEST) tests/stress/faults
pages: SUCCESSOR = $(PYTEST) tests/stress/limits -k test_pages (the figures: make measure NAME=pages)
retain: SUCCESSOR = $(PYTEST) tests/stress/limits -k test_retention (the figures: make measure NAME=retain)
sample: SUCCESSOR = $(PYTEST) tests/stress/limits -k sample
held: SUCCESSOR = make measure NAME=recurring
identity-cost: SUCCESSOR = make measure NAME=identity
bodies transport troubles: SUCCESSOR = make measure
help-all: SUCCESSOR = make help

FORMER := $(SCENARIOS) $(SHIPPED) $(PARTS) $(BENCHMARKS) $(GENERATORS) $(OTHERS)
.PHONY: $(FORMER)
$(FORMER):
	@echo 'make $@ has been replaced by: $(SUCCESSOR)' >&2; exit 2
