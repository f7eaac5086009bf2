from tests.support.build import built  # noqa: F401 - a fixture
