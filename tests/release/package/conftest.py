from tests.system.package.conftest import built  # noqa: F401
