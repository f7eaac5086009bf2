"""Delays jobs on real replicas for each possible reason, and checks that `relay job show` reports that reason."""

import json
import random
from collections import Counter

import pytest
from aiohttp import web

from tests.support.queries import until, value

_INSERT = """
INSERT INTO outbox.job (destination, topic, entity_key, payload, max_attempts, run_at)
VALUES (%s, 'order.paid', 'order-42', '{}', %s, now() + %s * interval '1 s') RETURNING id
"""
_HAS_WAITED = "SELECT now() > created_at + interval '0.7 s' FROM outbox.job WHERE id = %s"
_ARE = "SELECT bool_and(status = %s) FROM outbox.job WHERE id = ANY (%s)"
_NAMES = ("failing", "paused", "scheduled", "dying", "redriven", "replayed", "unserved")


@pytest.mark.slow
async def test_job_show_command_reports_the_actual_reason_for_each_delay(installation, receiver, connection, seed):
    rng = random.Random(seed)
    failures = {"/failing": rng.randint(1, 3), "/dying": 1}
    refusal, responses, seen = rng.choice([400, 404, 422, 500]), {}, Counter()

    async def respond(arrival):
        seen[arrival.path] += 1
        code = refusal if seen[arrival.path] <= failures.get(arrival.path, 0) else 204
        responses.setdefault(arrival.sequence, []).append((int(arrival.headers["Relay-Attempt"]), code))
        return web.Response(status=code)

    async def insert(name, attempts=None, in_s=0):
        return await value(connection, _INSERT, name, attempts, in_s)

    receiver.responder = respond
    installation.configure({name: {"url": receiver.url(f"/{name}")} for name in _NAMES})
    await installation.succeed("sync")
    await installation.succeed("pause", "paused", "--why", "maintenance")
    ids = {
        name: await insert(name, 1 if name == "dying" else None)
        for name in rng.sample(_NAMES, len(_NAMES))
        if name != "scheduled"
    }
    ids |= {"behind": await insert("failing"), "behind the dead": await insert("dying")}
    ids["scheduled"] = await insert("scheduled", in_s=rng.uniform(0.7, 1.5))
    await until(connection, _HAS_WAITED, ids["scheduled"])
    await installation.start_two()
    await until(connection, _ARE, "dead", [ids["dying"]])
    await until(connection, _ARE, "done", [ids["redriven"], ids["replayed"]])
    await installation.succeed("dead", "redrive", str(ids["dying"]), "--yes", "--by", "ada")
    await installation.succeed("dead", "redrive", str(ids["redriven"]), "--force", "--yes")
    await installation.succeed("replay", "--destination", "replayed", "--since", "1h", "--yes")
    await installation.succeed("resume", "paused")
    await receiver.wait_until(lambda _: seen["/replayed"] == 2)
    await until(connection, _ARE, "done", list(ids.values()))

    explanations = {}
    for name, job_id in ids.items():
        story = json.loads(await installation.succeed("job", "show", str(job_id), "--json"))["job"]["story"]
        assert [(each["attempt"], each["status"]) for each in story["requests"]] == responses[job_id], name
        assert sum(each["duration_s"] for each in story["waits"]) <= story["took_s"] + 1e-5, name
        # Ignore `unknown` waits: no replica ran at first, and a busy machine can delay any job.
        explanations[name] = [
            (each["reason"], each["job_id"]) for each in story["waits"] if each["reason"] != "unknown"
        ]
        if name == "unserved":
            assert [each["text"] for each in story["waits"]] == ["waited to be sent"]
    assert explanations == {
        "failing": [("failures", None)],
        "behind": [("earlier_job", ids["failing"])],
        "paused": [("paused", None)],
        "scheduled": [("scheduled", None)],
        "dying": [("failures", None), ("dead", None)],
        "behind the dead": [("earlier_job", ids["dying"])],
        "redriven": [("redrive", None)],
        "replayed": [("replay", None)],
        "unserved": [],
    }
