"""`python -m benchmarks [NAME] [OPTIONS]` runs a benchmark from `catalog.py`, or lists all benchmarks.

A benchmark is a module with a `measure` function, which may be async. The function prints its tables and returns its
results as a dict, which `--json` prints as the last line. Its keyword parameters become command-line options, and it
declares only the ones it needs:

    def measure(
        *,
        length: Length,  # --length short|full; the default is full, as used for published results
        seed: int,  # --seed N; the default is a random seed, which is printed
        only: Sequence[str] = PARTS,  # --only PART...; the default is also the list of choices
        jobs: Annotated[int, "jobs per round"] = 5_000,  # other parameters are int, float, str or bool options
        commit_ms: int | None = None,  # --commit-ms N
    ) -> Figures:

A benchmark fails only on incorrect behavior, such as a lost job. It then raises an exception, or returns a message for
each problem under the key `faults`. The runner prints those messages, sets the key `ok` to false, and exits with 1.
Performance limits belong in tests, not in benchmarks.
"""

import argparse
import asyncio
import importlib
import inspect
import json
import platform
import random
import ssl
import sys
from collections.abc import Callable, Sequence
from typing import Annotated, Any, get_args, get_origin

from benchmarks.catalog import BENCHMARKS, TESTS, listing
from relay import __version__
from tests.support.scenario import Length


def _option(parameter: inspect.Parameter) -> dict[str, Any]:
    """Returns the `add_argument` keyword arguments for a parameter of `measure`."""
    default, kind, help_text = parameter.default, parameter.annotation, ""
    match parameter.name:
        case "length":
            return {
                "choices": ("short", "full"),
                "default": "full",
                "help": "short is a quick check; full produces the published results (default: full)",
            }
        case "seed":
            return {
                "type": int,
                "default": random.randrange(1_000_000),
                "help": "the random seed (default: a new seed)",
            }
        case "only":
            return {
                "nargs": "+",
                "choices": list(default),
                "default": default,
                "help": "run only these parts (default: all)",
            }
    if get_origin(kind) is Annotated:
        kind, help_text = get_args(kind)
    if kind is bool:
        return {"action": "store_true", "help": help_text}
    [kind] = set(get_args(kind) or [kind]) - {type(None)}
    notes = [help_text, "" if default is None else f"(default: {default})"]
    return {"type": kind, "default": default, "help": " ".join(filter(None, notes))}


def _options(
    parser: argparse.ArgumentParser, measure: Callable[..., object], arguments: Sequence[str]
) -> dict[str, Any]:
    """Adds an option for each parameter of `measure`, and returns the values of all options."""
    parameters = inspect.signature(measure, eval_str=True).parameters
    for parameter in parameters.values():
        parser.add_argument(f"--{parameter.name.replace('_', '-')}", **_option(parameter))
    if "--length" in arguments and "length" not in parameters:
        parser.error("this benchmark has one length: leave out QUICK=1 or --length")
    options = vars(parser.parse_args(arguments))
    if "length" in options:
        options["length"] = Length(options["length"])
    return options


def main(arguments: Sequence[str]) -> int:
    """Runs a benchmark. Exits with 1 if it finds incorrect behavior, and with 2 for invalid arguments."""
    if not arguments or arguments[0].startswith("-"):
        print(listing())
        return 0
    name, *rest = arguments
    parser = argparse.ArgumentParser(f"python -m benchmarks {name}", formatter_class=argparse.RawTextHelpFormatter)
    if name in TESTS:
        parser.exit(2, f"{name} is a test now: .venv/bin/pytest {TESTS[name]}\n")
    if name not in BENCHMARKS:
        parser.exit(2, f"no benchmark is named {name!r}; choose from: {', '.join(BENCHMARKS)}\n")
    module = importlib.import_module(f"benchmarks.{BENCHMARKS[name].module}")
    parser.description = module.__doc__
    parser.add_argument("--json", action="store_true", help="print the results as JSON on the last line")
    options = _options(parser, module.measure, rest)
    as_json = options.pop("json")
    print(f"relay {__version__}, Python {platform.python_version()}, {ssl.OPENSSL_VERSION}", file=sys.stderr)
    if "seed" in options:
        print(f"repeat with --seed {options['seed']}", flush=True)

    results = module.measure(**options)
    if inspect.iscoroutine(results):
        results = asyncio.run(results)
    errors = results.get("faults", [])
    for message in errors:
        print(f"FAILED: {message}")
    if as_json:
        print(json.dumps({"ok": not errors, **results}))
    return 1 if errors else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
