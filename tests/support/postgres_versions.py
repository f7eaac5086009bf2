"""Finds the binaries of a PostgreSQL major version, from Debian's package or otherwise from conda-forge."""

from pathlib import Path

from tests.support.conda import install_from_conda

#: From this `server_version` on, standard_conforming_strings is always on, and escape_string_warning is gone.
ONLY_STANDARD_STRINGS = 190_000
PINNED = {"14": "14.23", "15": "15.18", "16": "16.14", "17": "17.10", "18": "18.6"}


def binaries(major: str) -> Path | None:
    """Returns the `bin` directory of a major version, or None for `embedded`, the server that the demo uses."""
    if major == "embedded":
        return None
    debian = Path(f"/usr/lib/postgresql/{major}/bin")
    return debian if debian.exists() else install_from_conda(f"postgresql={PINNED.get(major, major)}")
