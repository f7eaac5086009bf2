from tests.integration.pipeline.conftest import connections, other_store, store  # noqa: F401
