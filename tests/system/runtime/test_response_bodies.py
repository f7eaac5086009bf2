"""Runs the examples in docs/receive/responses.md with real replicas."""

import json

import pytest
import yaml
from aiohttp import web

from tests.support.markdown import snippet
from tests.support.modes import modes
from tests.support.nginx import nginx
from tests.support.queries import rows, until
from tests.support.receiver import status

PAGE = "docs/receive/responses.md"
RETRIES = {"base_s": 0.3, "max_attempts": 100}


def setting(example, key):
    [destination] = yaml.safe_load(snippet(PAGE, example))["destinations"].values()
    return {key: destination[key]}


def returning(text, status=200):
    async def respond(_arrival):
        return web.Response(text=text, status=status)

    return respond


@modes("single", without=["endpoint"])
async def test_200_that_fails_success_when_is_retried_and_job_show_command_prints_both_bodies(
    mode, receiver, connection
):
    await mode.configure("shop", **setting("ok", "success_when"), **setting("store", "store_responses"), retry=RETRIES)
    rejected, accepted = '{"ok": false, "error": "ledger locked"}', '{"ok": true, "ledger": 4100}'
    receiver.responder = returning(rejected)
    first, _ = await mode.insert("shop", 2, entities=1)
    await mode.start()
    await until(connection, "SELECT count(*) > 0 FROM outbox.attempt")
    receiver.responder = returning(accepted)
    await mode.delivered()
    job = json.loads(await mode.installation.succeed("job", "show", str(first), "--json", *mode.option))["job"]
    assert (job["failures"][0]["response"], job["response"]) == (rejected, accepted)
    assert job["failures"][0]["detail"] == "200 OK, but success_when failed: the body does not match"


@pytest.mark.needs("nginx")
async def test_delete_is_retried_if_the_404_comes_from_a_proxy_instead_of_the_receiver(
    installation, receiver, connection, tmp_path
):
    receiver.responder = returning('{"result": "not_found"}', 404)
    route = tmp_path / "route"
    async with nginx(tmp_path, f"if (!-f {route}) {{ return 404; }} proxy_pass {receiver.url('')};") as origin:
        installation.configure(
            {"search": {"url": f"{origin}/relay", "retry": RETRIES, **yaml.safe_load(snippet(PAGE, "deletes"))}}
        )
        await connection.execute(
            "INSERT INTO outbox.job (destination, topic, entity_key, payload)"
            " SELECT 'search', 'pages.deleted', 'pages:' || n, '{}' FROM generate_series(1, 3) n"
        )
        await installation.start()
        await until(connection, "SELECT count(DISTINCT job_id) = 3 FROM outbox.attempt WHERE status = 404")
        assert await rows(connection, "SELECT FROM outbox.job WHERE status = 'done'") == []
        route.touch()
        await until(connection, "SELECT bool_and(status = 'done') FROM outbox.job")
    assert len({each.sequence for each in receiver.arrivals}) == 3


@modes("single", "endpoint")
async def test_jobs_sent_while_n8n_starts_are_processed_in_order_afterward(mode, receiver):
    processed = []

    async def run_workflow(arrival):
        processed.append(arrival.sequence)
        return web.json_response({"message": "Workflow was started"})

    await mode.configure("shop", retry=RETRIES)
    receiver.responder = returning("n8n is starting up. Please wait")
    committed = await mode.insert("shop", 3, entities=1)
    await mode.start()
    await receiver.wait_for(1)
    receiver.responder = run_workflow
    await mode.delivered()
    assert processed == committed


async def test_apps_script_example_runs_each_job_once(installation, receiver, connection):
    receiver.responder = status(302, Location="https://script.googleusercontent.com/macros/echo")
    installation.configure({"sheet": {"url": receiver.url(), **setting("apps script", "requests")}})
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload) VALUES ('sheet', 'order.paid', '{}')"
    )
    await installation.start()
    await until(connection, "SELECT status = 'done' FROM outbox.job")
    assert len(receiver.arrivals) == 1
