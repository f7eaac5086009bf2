"""Fuzz the sender with arbitrary response bytes, which must never leak into the next response."""

import asyncio
import itertools
import socket
from typing import Literal

from hypothesis import given
from hypothesis import strategies as st

from relay.http.sender import Sender
from relay.model.delivery import ErrorClass, RequestError, Response
from relay.model.destination import Destination
from tests.stress.fuzz.common import Fuzz, count_outcome, private_loop
from tests.stress.fuzz.responses import fuzzed_responses, split_randomly
from tests.support.receiver import Connection, raw_receiver

End = Literal["close", "reset", "stay"]
_BODY = b'{"order": 42}'


class Player:
    """A server that replies to /noise with `script` and then performs `end`. Other paths are echoed in the body."""

    def __init__(self) -> None:
        self.script: list[bytes] = []
        self.end: End = "close"
        self.played = asyncio.Event()
        self.open = 0

    async def serve(self, connection: Connection) -> None:
        """Handles the requests of one connection."""
        self.open += 1
        try:
            # Without TCP_NODELAY, the kernel may delay a chunk until the next request.
            connection.writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                head, _ = await connection.request()
                path = head.split(b" ", 2)[1]
                if path == b"/noise" and not await self._play(connection):
                    return
                if path != b"/noise":
                    await connection.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(path), path))
        finally:
            self.played.set()
            self.open -= 1

    async def _play(self, connection: Connection) -> bool:
        for piece in self.script:
            await connection.write(piece)
            await asyncio.sleep(0)
        if self.end == "reset":
            connection.writer.transport.abort()
        self.played.set()
        return self.end == "stay"


def test_malformed_response_does_not_corrupt_the_next_response(fuzz: Fuzz) -> None:
    # All cases share one sender and its keep-alive connections.
    with private_loop() as (runner, stack):
        player, names = Player(), itertools.count()
        receiver = runner.run(stack.enter_async_context(raw_receiver(player.serve)))
        sender = runner.run(stack.enter_async_context(Sender()))
        origin = receiver.url("")

        async def case(script: list[bytes], end: End) -> None:
            player.script, player.end = script, end
            player.played.clear()
            noisy = Destination("shop", f"{origin}/noise", deadline_s=0.05 if end == "stay" else 5.0)
            result = await sender.send(noisy, [], _BODY)
            assert isinstance(result, Response | RequestError)
            assert isinstance(result, Response) or result.error_class is not ErrorClass.INTERNAL
            count_outcome("answers" if isinstance(result, Response) else f"{result.error_class} faults")
            await player.played.wait()
            # Let in-transit bytes arrive: the event loop polls its sockets once per iteration.
            for _ in range(3):
                await asyncio.sleep(0)
            path = f"/{next(names)}"
            result = await sender.send(Destination("shop", origin + path, deadline_s=30.0), [], _BODY)
            assert isinstance(result, Response), result
            assert (result.status, result.body) == (200, path.encode())
            assert player.open <= 2
            # Drop closed connections, so that a long run does not accumulate them.
            receiver.connections = [each for each in receiver.connections if not each.writer.is_closing()]

        @given(fuzzed_responses(), st.integers(0, 8), st.sampled_from(["close", "close", "close", "reset", "stay"]))
        def check(text: bytes, cuts: int, end: End) -> None:
            runner.run(case(split_randomly(text, cuts), end))

        fuzz(check, share=0.03)
