"""Receivers that send Retry-After, or fail for a while."""

import datetime as dt
from collections.abc import Callable
from email.utils import format_datetime

import pytest

from tests.support.queries import rows, until, value
from tests.support.receiver import OK, Connection, Handler, respond_with
from tests.system.receivers.hostile import Receivers

pytestmark = pytest.mark.linux

NO_BODY = b"Content-Length: 0\r\n\r\n"


def date_in(**time: float) -> Callable[[], str]:
    """Returns a function that formats the date when it is called, because the test may run long after collection."""
    return lambda: format_datetime(dt.datetime.now(dt.UTC) + dt.timedelta(**time), usegmt=True)


def in_turn(*responses: bytes) -> Handler:
    """Returns a handler that sends these responses in order, one per connection, and then repeats the last one."""
    left = list(responses)

    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(left.pop(0) if len(left) > 1 else left[0])

    return handler


MAX_RETRY_AFTER_S = 86_400  # the maximum Retry-After that the relay honors, in seconds


@pytest.mark.parametrize(
    ("hint", "at_least_s", "at_most_s"),
    [
        ("3600".__str__, 3_600, 3_600 * 1.25),
        (date_in(hours=2), 6_900, 7_200 * 1.25),
        (date_in(days=18_262), MAX_RETRY_AFTER_S, MAX_RETRY_AFTER_S * 1.25),
        ("9999999999".__str__, MAX_RETRY_AFTER_S, MAX_RETRY_AFTER_S * 1.25),
        ("3600.5".__str__, 3_600.5, 3_600.5 * 1.25),
        ("60\r\nRetry-After: 3600\r\nRetry-After: soon".__str__, 3_600, 3_600 * 1.25),
    ],
    ids=["seconds", "date", "a date 50 years away", "300 years of seconds", "half a second", "the longest of three"],
)
@pytest.mark.parametrize("status", [429, 503])
async def test_retry_after_header_delays_all_jobs_of_the_destination_and_is_capped_at_a_day(
    receivers: Receivers, status: int, hint: Callable[[], str], at_least_s: float, at_most_s: float
) -> None:
    destination = receivers.destination()
    destination.handler = respond_with(b"HTTP/1.1 %d X\r\nRetry-After: %s\r\n%s" % (status, hint().encode(), NO_BODY))
    [first] = await receivers.job(destination, max_attempts=2)
    await until(receivers.database, "SELECT count(*) = 1 FROM outbox.attempt WHERE job_id = %s", first)
    [other] = await receivers.job(destination, max_attempts=2)
    await receivers.assert_healthy()
    assert await receivers.failed(first) == [("status", status)]
    wait_s = await value(
        receivers.database,
        "SELECT extract(epoch FROM run_at - failed_at)::float FROM outbox.job JOIN outbox.attempt ON job_id = id"
        " WHERE id = %s",
        first,
    )
    assert at_least_s <= wait_s <= at_most_s
    untouched = "SELECT status, attempts, claims FROM outbox.job WHERE id = %s"
    assert await rows(receivers.database, untouched, other) == [("pending", 0, 0)]
    assert len(destination.connections) == 1


@pytest.mark.parametrize("hint", ["-1", "Infinity", "NaN", "1e9", "0x10", "soon", "", "Fri, 31 Dec 1999 00:00:00 GMT"])
async def test_invalid_or_past_retry_after_header_is_ignored(receivers: Receivers, hint: str) -> None:
    response = b"HTTP/1.1 429 X\r\nRetry-After: %s\r\n%s" % (hint.encode(), NO_BODY)
    result = await receivers.deliver(receivers.destination(), in_turn(response, OK), max_attempts=2)
    assert (result.status, result.attempts, result.failed) == ("done", 2, [("status", 429)])


async def test_retry_after_header_is_honored_even_if_the_response_body_is_malformed(receivers: Receivers) -> None:
    destination = receivers.destination()
    destination.handler = respond_with(
        b"HTTP/1.1 429 X\r\nRetry-After: 3600\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n"
    )
    [job] = await receivers.job(destination, max_attempts=2)
    await until(receivers.database, "SELECT run_at > now() + interval '59 min' FROM outbox.job WHERE id = %s", job)
    assert await receivers.failed(job) == [("status", 429)]


async def test_invalid_retry_after_header_is_quoted_in_the_error_detail(receivers: Receivers) -> None:
    result = await receivers.deliver(
        receivers.destination(), respond_with(b"HTTP/1.1 429 X\r\nRetry-After: soon\r\n" + NO_BODY)
    )
    assert (await receivers.detail(result.job)).endswith("Retry-After is neither seconds nor a date: 'soon'")


async def test_all_jobs_are_delivered_after_the_circuit_breaker_closes_again(receivers: Receivers) -> None:
    destination = receivers.destination()
    destination.handler = respond_with(b"HTTP/1.1 503 X\r\n" + NO_BODY)
    failing = await receivers.job(destination, max_attempts=1000, count=20)
    opened = "SELECT count(*) >= 10 FROM outbox.attempt WHERE job_id = ANY (%s)"
    await until(receivers.database, opened, failing)
    destination.handler = respond_with(OK)
    waiting = await receivers.job(destination, max_attempts=1, count=20)
    for job in [*failing, *waiting]:
        assert (await receivers.result(job)).status == "done"
    # While the breaker was open, only probes and requests already in flight used attempts.
    assert sum([len(await receivers.failed(job)) for job in failing]) <= 20 + 10


async def test_lost_response_and_409_are_retried_with_the_same_idempotency_key(receivers: Receivers) -> None:
    keys: list[bytes] = []

    async def handler(connection: Connection) -> None:
        head, _ = await connection.request()
        keys.append(head.partition(b"Idempotency-Key: ")[2].split(b"\r\n")[0])
        if len(keys) == 1:
            return  # the response is lost, but the receiver processes the request
        if len(keys) == 2:
            await connection.write(b"HTTP/1.1 409 X\r\n" + NO_BODY)
        else:
            await connection.write(OK)

    result = await receivers.deliver(receivers.destination(), handler, max_attempts=5, idempotency_key="order-42")
    assert (result.status, result.attempts, result.failed) == ("done", 3, [("read", None), ("status", 409)])
    assert keys == [b"order-42"] * 3
