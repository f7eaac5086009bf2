"""The names of a replica's background loops, as they appear in logs, metrics and health probes."""

import json
from pathlib import Path

from relay.config import load
from relay.http.endpoints.sender import EndpointSender
from relay.http.sender import Sender
from relay.model.loop import LoopName
from relay.runtime.outbox import Outbox, outbox_pool
from relay.runtime.process import Process
from relay.runtime.senders import Senders
from relay.telemetry.counters import Counters


async def test_outbox_with_endpoints_has_every_per_database_loop(tmp_path: Path) -> None:
    key, file = tmp_path / "key", tmp_path / "relay.yaml"
    key.write_text("00" * 32)
    endpoints = {"topics": {"order.paid": {}}, "keys": [{"file": str(key)}]}
    file.write_text(json.dumps({"database": {"dsn": "postgresql://127.0.0.1:1/unused"}, "endpoints": endpoints}))
    process = Process(load(file, {}), (), Senders(Sender(), EndpointSender()))
    section = process.settings.database
    outbox = Outbox(process, section, outbox_pool(process, section), Counters(()), on_reconnect=lambda: None)
    names = [each.name for each in outbox.loops]
    assert set(names) == set(LoopName) - {LoopName.RELOAD, LoopName.DATABASES, LoopName.REGISTRY}
    assert [name for name in names if name.startswith("endpoint_")] == [
        "endpoint_claim",
        "endpoint_poll",
        "endpoint_repair",
        "endpoint_chores",
        "endpoint_lapse",
        "endpoint_erasure",
    ]
