from collections.abc import Iterator

import pytest

from tests.support.chart.helm import Engine, Helm3, Helm4


@pytest.fixture(scope="session")
def engines() -> Iterator[dict[str, Engine]]:
    """The Helm 3 and Helm 4 template engines, by major version."""
    three = Helm3()
    yield {"3": three, "4": Helm4()}
    three.close()


@pytest.fixture(params=["3", "4"])
def engine(request: pytest.FixtureRequest, engines: dict[str, Engine]) -> Engine:
    """Runs a test once with Helm 3 and once with Helm 4."""
    return engines[str(request.param)]
