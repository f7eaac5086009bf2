"""The size of a replica's connection budget, and the warnings about settings that exceed it."""

import pytest

from relay.model.destination import Destination
from relay.rules.connection_budget import connection_budget, extra_sockets

MIB = 1 << 20


@pytest.mark.parametrize(
    ("setting", "files", "memory_mib", "size", "bound"),
    [
        (None, 524_288, 16_384, 16_384, "most"),
        (None, None, 512, 2_048, "memory"),
        (None, 1_024, 16_384, 899, "files"),
        (None, 12, 16_384, 8, "files"),
        (30_000, 524_288, 512, 30_000, "setting"),
        (100, 1_024, 512, 100, "setting"),
        (5_000, 1_024, 512, 899, "files"),
        (10, 40, 512, 10, "setting"),
    ],
)
def test_budget_is_the_setting_or_a_memory_based_default_capped_by_the_file_limit(
    setting: int | None, files: int | None, memory_mib: int, size: int, bound: str
) -> None:
    budget = connection_budget(setting, files=files, memory_bytes=memory_mib * MIB, pool_size=4)
    assert (budget.size, budget.limited_by) == (size, bound)


def test_budget_leaves_file_descriptors_for_the_database_pool_and_other_files() -> None:
    for files in range(256, 20_000, 7):
        size = connection_budget(None, files=files, memory_bytes=1 << 40, pool_size=20).size
        assert size + extra_sockets(size) + 20 + 64 <= files


def test_enabling_endpoints_halves_the_budget_that_max_in_flight_is_checked_against() -> None:
    budget = connection_budget(160, files=None, memory_bytes=1 << 40, pool_size=4, endpoints=True)
    assert budget.warnings(160, [Destination("mail", "", max_in_flight=70)]) == []
    [wide] = budget.warnings(160, [Destination("mail", "", max_in_flight=71)])
    assert "mail has a max_in_flight of 71, but one destination gets at most 70 of a budget of 160" in wide
    assert wide.endswith("; destinations and endpoints have 80 each")


def test_endpoints_max_in_flight_is_checked_against_half_the_budget() -> None:
    budget = connection_budget(160, files=None, memory_bytes=1 << 40, pool_size=4, endpoints=True)
    assert budget.warnings(160, [], endpoint_in_flight=70) == []
    [wide] = budget.warnings(160, [], endpoint_in_flight=71)
    assert wide.startswith("endpoints.max_in_flight is 71, but one endpoint gets at most 70 of a budget of 160")


def test_file_limit_recommended_by_the_warning_resolves_the_warning() -> None:
    budget = connection_budget(2_000, files=1_024, memory_bytes=1 << 40, pool_size=4)
    setting, wide = budget.warnings(2_000, [Destination("shop", ""), Destination("mail", "", max_in_flight=800)])
    assert "replica.connection_budget is 2000, but there is only a budget of 899" in setting
    assert f"2000 connections need a hard limit of {budget.files_wanted}" in setting
    assert "mail has a max_in_flight of 800, but one destination gets at most 787" in wide
    enough = connection_budget(2_000, files=budget.files_wanted, memory_bytes=1 << 40, pool_size=4)
    assert enough.warnings(2_000, [Destination("mail", "", max_in_flight=800)]) == []
