"""Splits the cases of a slow parametrized test between CI and the nightly run."""

from collections.abc import Iterable

import pytest


def long_except(cases: Iterable[object], *quick: object) -> list[object]:
    """Returns the cases for `parametrize`, marking every case that is not in `quick` as `long`."""
    cases = list(cases)
    assert quick, "the gate keeps a case of each behaviour"
    assert all(each in cases for each in quick), f"{quick} are not all among {cases}"
    return [each if each in quick else pytest.param(each, marks=pytest.mark.long) for each in cases]
