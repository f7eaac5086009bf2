"""A 2xx response that is not a real success, such as a firewall challenge, fails the attempt or is reported."""

import json
import re
import shlex

import pytest
from aiohttp import web

from tests.support.modes import modes
from tests.support.ports import free_port
from tests.support.queries import rows, until
from tests.support.receiver import accept, status
from tests.support.telemetry.scrape import ReplicaClient

FAILED = "SELECT count(DISTINCT job_id) = 3 FROM outbox.attempt"
NONE_DONE = "SELECT FROM outbox.job WHERE status = 'done'"
SLOW_RETRIES = {"base_s": 0.3, "max_attempts": 100}


async def page(_arrival):
    return web.Response(text="<!doctype html><title>Coming soon</title>", content_type="text/html")


async def login_page(_arrival):
    styles = "<style>p { margin: 0 }</style>" * 1_000
    return web.Response(text=f'<!doctype html>{styles}<form><input type="password"></form>', content_type="text/html")


async def deliver_with_new_replica(mode, responder, receiver):
    receiver.responder = responder
    await mode.insert("shop", 2)
    replica = await mode.start()
    await mode.delivered()
    await (replica.ended() if mode.name == "run" else replica.stop())


@pytest.mark.parametrize("earlier", [accept, page])
@modes("endpoint", without=["run"])
async def test_login_page_is_retried_if_an_earlier_replica_got_another_success(mode, receiver, connection, earlier):
    await mode.configure("shop", retry=SLOW_RETRIES)
    await deliver_with_new_replica(mode, earlier, receiver)
    receiver.responder = login_page
    jobs = await mode.insert("shop", 3)
    await mode.start()
    await until(connection, FAILED)
    details = await rows(connection, "SELECT DISTINCT detail FROM outbox.attempt")
    assert details == [("200 OK, but the response is a login page",)]
    receiver.responder = accept
    await mode.delivered()
    assert {each.sequence for each in receiver.arrivals if each.status == 204} >= set(jobs)


@modes("single", "endpoint")
async def test_receiver_that_always_returns_a_page_with_a_password_field_keeps_working(mode, receiver):
    await mode.configure("shop")
    for _ in range(2):
        await deliver_with_new_replica(mode, login_page, receiver)
    assert len(receiver.arrivals) == 4


@pytest.mark.parametrize("start", [b"", b"<!doctype html><p>Saved."], ids=["no body", "partial page"])
@modes("single", "endpoint")
async def test_page_that_is_cut_off_before_its_password_field_is_not_another_success(mode, receiver, connection, start):
    async def cut_off(arrival):
        arrival.transport.write(b"HTTP/1.1 200 OK\r\nContent-Length: 500\r\n\r\n" + start)
        arrival.transport.close()
        return web.Response()

    await mode.configure("shop")
    await deliver_with_new_replica(mode, cut_off, receiver)
    await deliver_with_new_replica(mode, login_page, receiver)
    assert await rows(connection, "SELECT detail FROM outbox.attempt") == []


@modes("single")
async def test_php_fatal_error_fails_the_first_attempt(mode, receiver, connection):
    async def crash(_arrival):
        return web.Response(text="<br />\n<b>Fatal error</b>:  Uncaught Error in <b>a.php</b> on line <b>2</b>")

    await mode.configure("shop", retry=SLOW_RETRIES)
    receiver.responder = crash
    await mode.insert("shop", 3)
    await mode.start()
    await until(connection, FAILED)
    assert await rows(connection, NONE_DONE) == []


@modes("endpoint")
async def test_aws_waf_challenge_with_status_202_fails_the_attempt_and_is_retried(mode, receiver, connection):
    await mode.configure("shop", retry=SLOW_RETRIES)
    receiver.responder = status(202, x_amzn_waf_action="challenge")
    jobs = await mode.insert("shop", 3)
    await mode.start()
    await until(connection, FAILED)
    assert await rows(connection, NONE_DONE) == []
    [(number, detail)] = await rows(connection, "SELECT DISTINCT status, detail FROM outbox.attempt")
    assert (number, "AWS WAF" in detail) == (202, True)
    receiver.responder = accept
    await mode.delivered()
    assert sorted(each.sequence for each in receiver.arrivals if each.status == 204) == jobs


@modes("single", without=["endpoint"])
async def test_response_2xx_outside_success_statuses_fails_the_attempt(mode, receiver, connection):
    await mode.configure("shop", success_statuses=[204], retry=SLOW_RETRIES)
    receiver.responder = status(200)
    await mode.insert("shop", 3)
    await mode.start()
    await until(connection, FAILED)
    assert await rows(connection, NONE_DONE) == []
    assert await rows(connection, "SELECT FROM outbox.attempt WHERE detail NOT LIKE '%%success_statuses'") == []
    receiver.responder = accept
    await mode.delivered()


@modes("single", without=["run"])
async def test_html_success_responses_are_counted_and_only_the_first_is_logged(mode, receiver):
    server = ReplicaClient(free_port())
    await mode.configure("shop", max_in_flight=1, groups={"web": {"port": server.port}})
    receiver.responder = page
    first, *_ = await mode.insert("shop", 3)
    replica = await mode.start()
    await mode.delivered()
    name = "relay_endpoint_web_pages_total" if mode.name == "endpoint" else "relay_jobs_web_pages_total"
    assert sum(value for (each, _), value in (await server.scrape()).series.items() if each == name) == 3
    await replica.stop()
    [logged] = replica.logged("success_is_web_page")
    assert (logged["job"], logged["level"]) == (first, "info" if mode.name == "endpoint" else "warning")


@pytest.mark.long
@modes("run", without=["endpoint"])
async def test_switch_to_html_responses_is_reported_until_the_next_non_html_success(mode, receiver):
    installation = mode.installation
    await mode.configure("shop")
    await installation.succeed("sync")

    async def findings_after(responder):
        """Delivers one job with a new process. Returns the job id and any `answers_are_web_pages` findings."""
        receiver.responder = responder
        [job] = await mode.insert("shop")
        replica = await mode.start()
        await mode.delivered()
        await (replica.ended() if mode.name == "run" else replica.stop())
        found = json.loads(await installation.succeed("status", "--json", *mode.option))["findings"]
        return job, [each for each in found if each["code"] == "answers_are_web_pages"]

    _, always_pages = await findings_after(page)
    _, plain = await findings_after(accept)
    unseen, [finding] = await findings_after(page)
    assert (always_pages, plain, finding["level"]) == ([], [], "warning")

    [replay] = re.findall(r"`relay (replay [^`]+)`", finding["remedy"])
    await installation.succeed(*shlex.split(replay), "--yes")
    receiver.responder = accept
    await mode.start()
    await receiver.wait_until(lambda arrivals: any(each.sequence == unseen and each.status == 204 for each in arrivals))
    await until(mode.connections[0], "SELECT bool_and(ended_at IS NOT NULL) FROM outbox.replay")
    await (installation.replicas[-1].ended() if mode.name == "run" else installation.replicas[-1].stop())
    assert "answers_are_web_pages" not in await installation.succeed("status", "--json", *mode.option)
