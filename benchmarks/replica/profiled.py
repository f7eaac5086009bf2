"""Runs `relay`, profiles its CPU time from SIGUSR1 until exit, and writes the profile to the file BENCH_PROFILE."""

import cProfile
import os
import signal
import time

from relay.cli.main import main

if __name__ == "__main__":
    profile = cProfile.Profile(time.process_time)
    signal.signal(signal.SIGUSR1, lambda *_: profile.enable())
    try:
        main(prog_name="relay")
    finally:
        profile.disable()
        profile.dump_stats(os.environ["BENCH_PROFILE"])
