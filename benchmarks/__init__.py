"""The measurements behind the published figures. They run behind the tests' network guard, which `tests` installs."""

import tests  # noqa: F401
