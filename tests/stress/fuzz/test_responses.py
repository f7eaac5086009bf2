"""Fuzz the response parser: any bytes give a size-limited response, a one-line error, or a request for more data."""

import re

from hypothesis import given
from hypothesis import strategies as st

from relay.engine.deliver.outcome import decide_outcome
from relay.http.connections.response_parser import (
    MAX_BODY_BYTES,
    MAX_HEAD_BYTES,
    MalformedResponseError,
    ResponseReader,
)
from relay.model.delivery import ErrorClass, Job, RequestError, RequestResult, Response
from relay.model.destination import Destination
from tests.stress.fuzz.common import Fuzz, count_outcome
from tests.stress.fuzz.responses import fuzzed_responses, split_randomly

# The number of ways to split each input into chunks. Each split point interrupts the parser in a different state.
WAYS = 24
_DESTINATION = Destination("shop", "http://127.0.0.1/")
_JOB = Job(1, "shop", "t", None, "k", "text/plain", b"", {}, attempts=1, claims=1)


def _read(reader: ResponseReader, segments: list[bytes]) -> RequestResult | None:
    for segment in segments:
        try:
            if reader.feed(segment):
                return reader.response()
        except MalformedResponseError as fault:
            assert (reader.status, reader.keep_alive) == (0, False), "a head that was complete decides"
            return RequestError(ErrorClass.PROTOCOL, str(fault))
    return reader.response() if reader.status else None


def _bounded(response: Response, text: bytes) -> None:
    assert re.search(rb"(?:^|\n)HTTP/1\.[01] %d[ \r\n]" % response.status, text)
    assert response.status == 101 or 200 <= response.status <= 599
    assert len(response.body) <= MAX_BODY_BYTES
    assert sum(len(name) + len(value) for name, value in response.headers.items()) <= MAX_HEAD_BYTES


def test_response_parses_the_same_however_it_is_split_into_chunks(fuzz: Fuzz) -> None:
    @given(fuzzed_responses(), st.lists(st.integers(1, 2**32), min_size=WAYS - 1, max_size=WAYS - 1))
    def check(text: bytes, cuts: list[int]) -> None:
        assert len({_check(text, each) for each in (0, *cuts)}) == 1

    fuzz(check, share=0.42, each=WAYS)


def _check(text: bytes, cuts: int) -> int | None:
    result = _read(ResponseReader(), split_randomly(text, cuts))
    count_outcome("unfinished" if result is None else "answers" if isinstance(result, Response) else "faults")
    if result is None:
        return None
    if isinstance(result, Response):
        _bounded(result, text)
    settlement = decide_outcome(_JOB, result, _DESTINATION, duration_s=0.0, jitter=0.5, now_epoch_s=1.8e9).settlement
    assert 0 <= settlement.delay_s <= 2 * 86_400
    if settlement.failure is not None:
        assert settlement.failure.detail.isprintable()
        assert len(settlement.failure.detail) <= 500
    return result.status if isinstance(result, Response) else None
