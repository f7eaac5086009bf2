"""Checks that the undocumented library names that the relay uses still exist. See docs/design/libraries.md."""

import dataclasses
import importlib.util
import pkgutil

import pytest

from relay.text.yaml_scanner import SpecScanner

NAMES = (
    "psycopg:AsyncConnection.wait",
    "psycopg.abc:PQGen",
    "psycopg.abc:ConnDict",
    *(f"psycopg._conninfo_utils:{name}" for name in ("get_param", "is_ip_address", "split_attempts")),
    "psycopg.errors:error_from_result",
    "psycopg.waiting:Wait.R",
    "psycopg.waiting:Wait.RW",
    *(f"psycopg.adapt:Transformer.{name}" for name in ("dump_sequence", "set_pgresult", "load_rows")),
    "uvicorn.protocols.http.h11_impl:H11Protocol",
    # The relay overrides these methods, so their removal from the library would otherwise go unnoticed.
    "uvicorn:Server.capture_signals",
    *(f"ruamel.yaml.scanner:Scanner.{name}" for name in vars(SpecScanner) if not name.startswith("_")),
    "opentelemetry.sdk.metrics.export:MetricExporter.export",
)
# The relay builds or copies these OpenTelemetry dataclasses to add its histograms to an export.
FIELDS = {
    "MetricsData": "resource_metrics",
    "ResourceMetrics": "resource scope_metrics",
    "ScopeMetrics": "scope metrics",
    "Metric": "name description unit data",
    "Histogram": "data_points aggregation_temporality",
    "HistogramDataPoint": (
        "attributes start_time_unix_nano time_unix_nano count sum bucket_counts explicit_bounds min max"
    ),
}


@pytest.mark.parametrize("name", NAMES)
def test_undocumented_library_name_still_exists(name: str) -> None:
    assert pkgutil.resolve_name(name) is not None


@pytest.mark.parametrize("name", FIELDS)
def test_opentelemetry_export_dataclass_still_starts_with_the_expected_fields(name: str) -> None:
    fields = dataclasses.fields(pkgutil.resolve_name(f"opentelemetry.sdk.metrics.export:{name}"))
    wanted = FIELDS[name].split()
    assert [each.name for each in fields[: len(wanted)]] == wanted


def test_httpx_cli_module_that_the_relay_blocks_from_loading_still_exists() -> None:
    assert importlib.util.find_spec("httpx._main") is not None
