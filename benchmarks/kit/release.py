"""Adds an earlier release to a benchmark, so that a regression can be distinguished from a slower machine."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Annotated, Protocol

from benchmarks.kit.comparison import Comparison, compare_pairs
from benchmarks.kit.sides import RELAY, Side
from tests.support.releases import install_release

ReleaseOption = Annotated[str | None, "also measure the relay at this commit, and compare CPU time per job"]


class CpuCost(Protocol):
    """CPU time per job in one run."""

    @property
    def client_ms(self) -> float: ...

    @property
    def postgres_ms(self) -> float: ...


def release_side(commit: str | None) -> Side | None:
    """Returns the relay at `commit`, if one is given. It uses this checkout's dependencies."""
    return replace(RELAY, name=f"relay {commit}", root=install_release(commit)) if commit else None


def compare_cpu(current: Sequence[CpuCost], earlier: Sequence[CpuCost]) -> Comparison:
    """Compares the combined replica and PostgreSQL CPU time of paired runs. A ratio above 1 is an increase."""
    totals = ([run.client_ms + run.postgres_ms for run in runs] for runs in (current, earlier))
    return compare_pairs("CPU: current, release", "ms", list(zip(*totals, strict=True)))
