#!/bin/sh
# Checks the lane protocol model exhaustively with Spin, and verifies that each deliberately broken variant fails.
# --quick skips the long searches that add a fault or an operator to the correct protocol.
set -eu
folder=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

check() { # name, expected error (`nothing`, or the start of pan's message), spin options
    name=$1 expected=$2
    shift 2
    spin -a "$@" "$folder/lane.pml" >/dev/null
    # Broken variants are compiled without optimization, which would take longer than finding their error.
    [ "$expected" = nothing ] && level=2 || level=0
    cc -O$level -w -DCOLLAPSE -DSAFETY -o pan pan.c
    ./pan -m200000 -w24 >result 2>&1 || true
    errors=$(sed -n 's/.*errors: \([0-9]*\).*/\1/p' result)
    found=$(sed -n 's/^pan:1: //p' result | cut -c1-100)
    states=$(awk '/states, stored/ {print $1}' result)
    if grep -q 'Search not completed\|max search depth too small' result && [ "$expected:$errors" = nothing:0 ]; then
        echo "$name: the search was not exhaustive"; cat result; exit 1
    fi
    case "$expected:$errors:$found" in
        nothing:0:) echo "$name: holds in all $states states" ;;
        nothing:*) echo "$name: does not hold"; cat result; exit 1 ;;
        *:0:*) echo "$name: NOT rejected, so the check is useless"; exit 1 ;;
        "$expected:$errors:$expected"*) echo "$name: rejected as expected: $found" ;;
        *) echo "$name: rejected for another reason than $expected: $found"; cat result; exit 1 ;;
    esac
}

check 'late commits' nothing
if [ "${1:-}" != --quick ]; then
    check 'late commits and a failed attempt' nothing -DFAILS=1
    check 'late commits and a killed relay' nothing -DKILLS=1
    check 'late commits and a lease that expires under a live relay' nothing -DEXPIRIES=1
    check 'late commits and a discarded dead job' nothing -DDISCARD
    check 'late commits and a cancelled job' nothing -DCANCEL
    check 'two crashes of the database' nothing -DCRASHES=2
    check 'two crashes that lose claims of jobs without an entity key' nothing -DCRASHES=2 -DASYNCHRONOUS -DUNORDERED
fi
check 'second statement in the first snapshot' 'invalid end state' -DONE_SNAPSHOT
check "claim without the holder's lock" 'invalid end state' -DNO_HOLDER_LOCK
check 'claim of a holder that has stopped running' 'assertion violated (((holder<3)' -DSTALE_HOLDER -DFAILS=1
check 'settle without the fence' 'assertion violated (token[ended]==my_token)' -DNO_FENCE -DEXPIRIES=1
check 'claim that looks only for higher ids' 'assertion violated (((holder<' -DSOLE_ABOVE
check 'settle that looks only behind its own job' 'invalid end state' -DFROM_ENDED
check 'discard that advances the lane once' 'invalid end state' -DDISCARD -DONCE
check 'cancel that advances the lane once' 'invalid end state' -DCANCEL -DONCE
check 'discard that locks the lane again and advances it once' 'invalid end state' -DDISCARD -DLOCKED_AGAIN
check 'claim in a lane that a crash loses' 'assertion violated ((open[' -DCRASHES=1 -DASYNCHRONOUS
check 'fencing token that a crash resets' 'assertion violated (newest[ended]==my_claim)' -DCRASHES=1 -DASYNCHRONOUS -DUNORDERED -DREUSED_TOKEN
