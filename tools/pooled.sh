#!/usr/bin/env bash
# Runs the replica tests and the SQL statement tests through a connection pooler in transaction mode.
# --quick omits the tests marked `long`, and repeats only the guarantee tests without LISTEN.
set -euo pipefail
cd "$(dirname "$0")/.."

markers='not timed' without_listen=(tests/guarantees tests/system/runtime)
if [[ ${1:-} == --quick ]]; then
    markers='not timed and not long' without_listen=(tests/guarantees)
fi

through() { # POOLER ARGUMENT...
    RELAY_TEST_POOLER=$1 .venv/bin/pytest -n 4 -m "$markers" "${@:2}"
}

# PgBouncer, with a LISTEN that bypasses it.
through listen tests/guarantees tests/system/runtime \
    tests/integration/{database,engine,discards,replay,multidb,maintenance} --ignore tests/integration/engine/loops
# PgBouncer without LISTEN. The SQL statement tests do not use NOTIFY, so they are not repeated.
through poll "${without_listen[@]}"
through pgpool tests/guarantees/test_5_byte_for_byte.py tests/system/runtime/test_delivery.py tests/integration/engine/test_settle.py
