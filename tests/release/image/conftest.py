from collections.abc import Iterator

import pytest

from tests.release.image.archive import build, empty_store
from tests.release.image.store import Store


@pytest.fixture(scope="session")
def store() -> Iterator[Store]:
    """An image store that contains the image built from the Dockerfile."""
    with empty_store() as store:
        build(store)
        yield store
