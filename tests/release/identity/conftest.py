"""Fixtures for cloud identity tests, which run only in a network namespace that has nothing but loopback.

The namespace keeps the cloud SDKs from reaching a real metadata address. The fixtures `aws`, `aws_container`, `google`
and `azure` each return a fake token server, and set the environment variables that point to it.
"""

import os
from collections.abc import Iterator

import pytest

from tests.release.identity import seaweed, services
from tests.support import meilisearch
from tests.support.conda import install_from_conda
from tests.support.fake_clouds import FakeAws, FakeAzure, FakeGoogle, FakeTokenServer
from tests.support.offline import cloud_and_proxy_variables, has_only_loopback, reexec_offline

# `.ci/with identity` sets NO_CONDA on a machine without micromamba.
collect_ignore = ["test_recipes.py", "test_signature_v4.py"] if os.environ.get("NO_CONDA") else []

_NOBODY = "127.0.0.1:1"


@pytest.hookimpl(tryfirst=True)
def pytest_cmdline_main() -> None:
    """Installs the test servers while the network is available, then restarts pytest in a network namespace."""
    if has_only_loopback():
        return
    if not collect_ignore:
        install_from_conda(seaweed.PACKAGE)
        install_from_conda(meilisearch.PACKAGE)
        services.install_moto()
    reexec_offline()


def pytest_configure() -> None:
    """Fails outside the namespace. pytest calls `pytest_cmdline_main` only if it is given a path in this directory."""
    if not has_only_loopback():
        raise pytest.UsageError("tests/release/identity needs a network namespace: give it a pytest of its own")


@pytest.fixture(scope="session")
def _servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[type, FakeTokenServer]]:
    servers = {kind: kind(tmp_path_factory.mktemp(kind.__name__)) for kind in (FakeAws, FakeGoogle, FakeAzure)}
    yield servers
    for server in servers.values():
        server.close()


@pytest.fixture(scope="session", autouse=True)
def _no_cloud(_servers: dict[type, FakeTokenServer], tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Hides the developer's own credentials and proxies, and moves every metadata address to loopback."""
    empty = tmp_path_factory.mktemp("no-credentials")
    files = ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "BOTO_CONFIG", "CLOUDSDK_CONFIG", "AZURE_CONFIG_DIR")
    variables = {
        **{name: str(empty / name) for name in files},
        **_servers[FakeGoogle].environment,
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_EC2_METADATA_SERVICE_ENDPOINT": f"http://{_NOBODY}",
        "AWS_ENDPOINT_URL": f"http://{_NOBODY}",
        "AZURE_AUTHORITY_HOST": f"https://{_NOBODY}",
        "AZURE_POD_IDENTITY_AUTHORITY_HOST": f"http://{_NOBODY}",
        "AZURE_TOKEN_CREDENTIALS": "prod",  # excludes credentials from developer tools such as `az`
    }
    with pytest.MonkeyPatch.context() as patch:
        for name in cloud_and_proxy_variables():
            patch.delenv(name)
        for name, value in variables.items():
            patch.setenv(name, value)
        yield


def _use(server: FakeTokenServer, environment: dict[str, str], patch: pytest.MonkeyPatch) -> FakeTokenServer:
    server.reset()
    for name, value in environment.items():
        patch.setenv(name, value)
    return server


@pytest.fixture
def aws(_servers: dict[type, FakeTokenServer], monkeypatch: pytest.MonkeyPatch) -> FakeAws:
    return _use(_servers[FakeAws], _servers[FakeAws].environment, monkeypatch)


@pytest.fixture
def aws_container(_servers: dict[type, FakeTokenServer], monkeypatch: pytest.MonkeyPatch) -> FakeAws:
    return _use(_servers[FakeAws], _servers[FakeAws].container_environment, monkeypatch)


@pytest.fixture
def google(_servers: dict[type, FakeTokenServer], monkeypatch: pytest.MonkeyPatch) -> FakeGoogle:
    return _use(_servers[FakeGoogle], _servers[FakeGoogle].environment, monkeypatch)


@pytest.fixture
def azure(_servers: dict[type, FakeTokenServer], monkeypatch: pytest.MonkeyPatch) -> FakeAzure:
    return _use(_servers[FakeAzure], _servers[FakeAzure].environment, monkeypatch)
