#!/usr/bin/env bash
# Runs every benchmark with its published method, and continues after a failure. The loop stops at `bench`, which
# itself runs the benchmarks listed after it.
set -uo pipefail
cd "$(dirname "$0")/.."

failed=
for name in $(.venv/bin/python -m benchmarks | awk '/^  / {print $1} $1 == "bench" {exit}'); do
    printf '\n=== %s\n' "$name"
    .venv/bin/python -m benchmarks "$name" || failed+=" $name"
done
[[ -z $failed ]] || { echo "failed:$failed"; exit 1; }
