"""`relay demo`: starts the self-contained demo in `relay.demo`."""

import sys

import click

from relay.cli.runner import fail, unblock_signals
from relay.errors import RelayError


@click.command()
@click.option("--seconds", default=30, show_default=True, type=click.IntRange(5, 600), help="Duration in seconds.")
@click.option("--json", "as_json", is_flag=True, help="Print the summary as JSON on the last line.")
@click.option("--tenants", is_flag=True, help="Run the customer webhooks demo, in which one customer has an outage.")
def demo(*, seconds: int, as_json: bool, tenants: bool) -> None:
    """Run a self-contained demo with a sample shop, a webhook receiver and two replicas.

    One replica (relay process) is killed halfway through to show that no jobs are lost. The demo starts a temporary
    PostgreSQL server and removes it on exit.

    \b
    Example: relay demo --seconds 15
    """
    try:
        unblock_signals()
        from relay.demo.main import run as run_demo  # noqa: PLC0415 - needs the optional `demo` extra

        sys.exit(run_demo(seconds, as_json, tenants=tenants))
    except ImportError as error:
        fail(RelayError(f"the demo needs more packages: run pip install '.[demo]' in a clone of the relay ({error})"))
    except RelayError as error:
        fail(error)
