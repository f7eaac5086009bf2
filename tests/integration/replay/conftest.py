from tests.integration.replay.producers import begin  # noqa: F401 - a fixture
