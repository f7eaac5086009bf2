"""`relay listen`: option validation, startup and shutdown."""

import asyncio
import json
import signal
import subprocess
import sys
from pathlib import Path

import click
import pytest

from relay.cli.main import main
from tests.integration.cli.running import SECRETS, Relay


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["--secret", SECRETS["SIGNING"]], "must be env:NAME or file:PATH, not the secret itself"),
        (["--secret", f"env:{SECRETS['SIGNING']}"], "contains a value instead of a name"),
        (["--secret", "env:NOT_SET"], "environment variable NOT_SET is not set or empty"),
        (["--secret", "env:SHORT"], "a signing secret starts with whsec_"),
        (["--secret", "file:/nowhere"], "file /nowhere cannot be read: No such file or directory"),
        (["--forward", "ftp://x"], "must be a URL such as http://localhost:8000/hooks"),
        (["--forward", "localhost:http"], "must be a URL such as http://localhost:8000/hooks"),
        (["--forward", "localhost/Grüße"], "must be a URL such as http://localhost:8000/hooks"),
        (["--fail", "0.3"], "'0.3' is not a percentage from 0% to 100%"),
        (["--fail", "130%"], "'130%' is not a percentage from 0% to 100%"),
        (["--delay", "2"], "'2' is not a duration such as 200ms or 2s"),
    ],
)
def test_invalid_option_is_rejected_without_printing_the_secret(
    monkeypatch: pytest.MonkeyPatch, arguments: list[str], expected: str
) -> None:
    monkeypatch.setenv("SHORT", "hunter2")
    with pytest.raises(click.UsageError) as error:
        main(["listen", *arguments], prog_name="relay", standalone_mode=False)
    message = error.value.format_message()
    assert expected in message
    assert SECRETS["SIGNING"] not in message
    assert "hunter2" not in message


async def test_duplicate_option_requires_the_forward_option(run_relay: Relay) -> None:
    result = await run_relay("listen", "--duplicate", "10%")
    assert result.code == 2
    assert "--duplicate needs --forward" in result.err


async def test_listen_prints_a_ping_as_json_and_exits_cleanly_on_sigint(run_relay: Relay, tmp_path: Path) -> None:
    listening = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "relay", "listen", "--port=0", "--secret=env:SIGNING", "--json",
        stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE, env=SECRETS,
    )  # fmt: skip
    assert listening.stdout is not None
    assert listening.stderr is not None
    url = (await listening.stderr.readline()).decode().split()[3].rstrip(";")
    configuration = tmp_path / "relay.yaml"
    configuration.write_text(f"destinations: {{billing: {{url: '{url}', secrets: [{{env: SIGNING}}]}}}}")
    pinged = await run_relay(
        "ping", "billing", "--once", RELAY_CONFIG=str(configuration), RELAY_DATABASE_DSN="postgresql:///app", **SECRETS
    )
    assert pinged.code == 0, pinged.err
    received = json.loads(await listening.stdout.readline())
    assert (received["topic"], received["signature"], received["status"]) == ("relay.ping", "valid", 204)
    listening.send_signal(signal.SIGINT)
    out, err = await listening.communicate()
    assert (listening.returncode, out, err) == (0, b"", b"")


def test_replica_does_not_import_the_demo_package_or_http_server() -> None:
    script = "import sys, relay.cli.main, relay.cli.serve, relay.runtime.run; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert [name for name in done.stdout.split() if name.startswith("relay.demo") or name == "http.server"] == []


def test_listener_does_no_dns_lookup_at_startup() -> None:
    """A reverse DNS lookup of 127.0.0.1 can take 30 s."""
    code = """
import sys
from relay.local.listen import Behavior, Listener
sys.addaudithook(lambda event, _: event.startswith("socket.") and print(event))
Listener(0, Behavior()).server_close()
"""
    events = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert events == ["socket.__new__", "socket.bind"]
