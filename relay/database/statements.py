"""The statements of `sql/`. Each is known by the name of its file, and lies in the folder of its subject."""

from collections.abc import Mapping
from importlib.resources import files

Parameters = Mapping[str, object]

SQL = {
    file.name.removesuffix(".sql"): file.read_bytes()
    for subject in (files("relay.database") / "sql").iterdir()
    if subject.is_dir()
    for file in subject.iterdir()
}
