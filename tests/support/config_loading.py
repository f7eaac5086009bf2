"""Fixtures that write a configuration to a file and load it as `relay` does."""

import textwrap
from collections.abc import Callable
from pathlib import Path

import pytest

from relay.config import Settings, load
from relay.errors import ConfigError

SECRET = "whsec_" + "QUJD" * 8
DSN = "postgresql://relay:hunter2@127.0.0.1/app"

Load = Callable[..., Settings]
LoadErrors = Callable[..., list[str]]


@pytest.fixture
def loaded(tmp_path: Path) -> Load:
    """Returns a function that loads YAML text as settings. The default environment has a DSN and the secret `S`."""

    def run(text: str | bytes, /, **environ: str) -> Settings:
        file = tmp_path / "relay.yaml"
        file.write_bytes(text if isinstance(text, bytes) else textwrap.dedent(text).encode())
        return load(file, {"RELAY_DATABASE_DSN": DSN, "S": SECRET} | environ)

    return run


@pytest.fixture
def refused(loaded: Load, tmp_path: Path) -> LoadErrors:
    """Returns a function that loads an invalid configuration and returns the error's lines, without the directory.

    The error may come from parsing the file or from resolving its secrets.
    """

    def run(text: str | bytes, /, **environ: str) -> list[str]:
        with pytest.raises(ConfigError) as caught:
            loaded(text, **environ).resolved_destinations()
        return str(caught.value).replace(f"{tmp_path}/", "").splitlines()

    return run
