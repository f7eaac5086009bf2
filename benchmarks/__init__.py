"""The benchmarks that produce the published results. Importing `tests` puts them behind the tests' network guard.

Each subpackage covers one subject, and catalog.py lists the benchmarks by name. ours.py is the program that starts the
relay. Do not move it: `--against` also runs it in checkouts of earlier releases.
"""

import tests  # noqa: F401
