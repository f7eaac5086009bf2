"""The payload budget that a configuration gets within a memory limit."""

import json
from pathlib import Path
from typing import Any

import pytest

from relay.config import Settings, load
from relay.config.changes import keys_needing_restart
from relay.config.memory import payload_plan
from relay.rules.payload_budget import PayloadPlan, plan_payload_budget

MIB = 1 << 20
HTTP = {"url": "http://127.0.0.1:9/", "topics": ["*"], "signed": False}
HTTPS = HTTP | {"url": "https://127.0.0.1:9/"}
SETTING = "RELAY_REPLICA_PAYLOAD_BUDGET_BYTES"


def loaded(folder: Path, destination: dict[str, Any], count: int = 1, **environment: str) -> Settings:
    file = folder / "relay.yaml"
    destinations = {f"shop-{number}": destination for number in range(count)}
    file.write_text(json.dumps({"database": {"dsn": "host=127.0.0.1"}, "destinations": destinations}))
    return load(file, environment)


def planned(settings: Settings, memory_mib: int) -> PayloadPlan:
    return payload_plan(settings, settings.resolved_destinations(), memory_mib * MIB)


@pytest.mark.parametrize(("memory_mib", "budget_mib"), [(128, 24), (256, 152), (359, 255), (360, 256), (1 << 20, 256)])
def test_default_budget_is_lowered_only_if_it_exceeds_available_memory(
    tmp_path: Path, memory_mib: int, budget_mib: int
) -> None:
    plan = planned(loaded(tmp_path, HTTPS), memory_mib)
    assert (plan.size, plan.warning) == (budget_mib * MIB, None)
    assert ("lowered" in plan.description) == (budget_mib < 256)


@pytest.mark.parametrize("max_connections", [None, 100_000])
def test_helm_chart_default_memory_limit_fits_the_default_budget(tmp_path: Path, max_connections: int | None) -> None:
    destinations = loaded(tmp_path, HTTPS, 600).resolved_destinations()
    plan = plan_payload_budget(
        None, memory_bytes=512 * MIB, destinations=destinations, endpoints=True, max_connections=max_connections
    )
    assert (plan.size, plan.warning) == (256 * MIB, None)


@pytest.mark.parametrize(("budget_mib", "warns"), [(1, False), (28, False), (29, True), (256, True)])
def test_an_explicit_budget_is_kept_and_warns_if_it_does_not_fit(
    tmp_path: Path, *, budget_mib: int, warns: bool
) -> None:
    plan = planned(loaded(tmp_path, HTTP, **{SETTING: str(budget_mib * MIB)}), 128)
    assert plan.size == budget_mib * MIB
    advice = f"lower it to {28 * MIB}, or raise the memory limit to at least {100 + budget_mib} MiB"
    assert (plan.warning or "").endswith(advice) if warns else plan.warning is None


@pytest.mark.parametrize(("endpoints", "budget_mib"), [(False, 8), (True, 16)])
def test_too_little_memory_gives_the_minimum_budget_and_a_warning(*, endpoints: bool, budget_mib: int) -> None:
    plan = plan_payload_budget(None, memory_bytes=64 * MIB, endpoints=endpoints)
    assert plan.size == budget_mib * MIB
    assert (plan.warning or "").startswith("64 MiB of memory is too little")


@pytest.mark.parametrize(
    ("body", "budget_mib"),
    [
        ({"topic": "{topic}"}, 28),
        ({"a": "{$.a}", "b": "{$.b}"}, 14),
        ({"a": "{payload_text}"}, 14),
        ({"a": "{$.a}", "b": "{$.a.b}"}, 14),
    ],
)
def test_body_templates_lower_the_payload_budget_if_memory_is_tight(
    tmp_path: Path, body: dict[str, str], budget_mib: int
) -> None:
    settings = loaded(tmp_path, HTTP | {"requests": {"*": {"body": body}}})
    assert planned(settings, 128).size == budget_mib * MIB
    assert planned(settings, 512).size == 256 * MIB


def test_endpoints_and_additional_databases_lower_the_payload_budget() -> None:
    assert plan_payload_budget(None, memory_bytes=256 * MIB, endpoints=True).size == (156 - 32) * MIB
    assert plan_payload_budget(None, memory_bytes=256 * MIB, databases=50).size == (156 - 50) * MIB


def test_setting_the_budget_explicitly_to_its_default_needs_a_restart(tmp_path: Path) -> None:
    running, wanted = loaded(tmp_path, HTTP), loaded(tmp_path, HTTP, **{SETTING: str(256 * MIB)})
    assert keys_needing_restart(running, wanted) == ["replica.payload_budget_bytes"]
