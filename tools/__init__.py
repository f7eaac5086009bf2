"""Generators and other tools for contributors. Importing `tests` installs the tests' network guard for them."""

import tests  # noqa: F401
