"""Generators and other programs for contributors. They run behind the tests' network guard, which `tests` installs."""

import tests  # noqa: F401
