"""The producer and receiver packages, which applications install without the relay."""

import zipfile
from email import message_from_bytes
from pathlib import Path

import pytest

from relay import __version__
from tests.support.build import ROOT, build


@pytest.mark.parametrize("module", ["producers/python/outbox_producer", "receivers/python/outbox_receiver"])
def test_wheel_contains_only_its_own_module_and_has_no_required_dependencies(module: str, tmp_path: Path) -> None:
    source = ROOT / module
    information = f"{source.name}-{__version__}.dist-info"
    with zipfile.ZipFile(build(source.parent, tmp_path).wheel) as wheel:
        metadata = message_from_bytes(wheel.read(f"{information}/METADATA"))
        found = {name for name in wheel.namelist() if not name.startswith(information)}
        assert wheel.read(f"{information}/licenses/LICENSE") == (ROOT / "LICENSE").read_bytes()
    files = [path for path in source.rglob("*") if path.is_file() and "__pycache__" not in path.parts]
    assert found - {"outbox_producer/django/bundle.json"} == {str(path.relative_to(source.parent)) for path in files}
    assert [each for each in metadata.get_all("Requires-Dist", []) if "extra ==" not in each] == []
