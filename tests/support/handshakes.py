"""A receiver that closes the connection after each response, so that every request needs a new handshake."""

from tests.support.receiver import Connection

CLOSING_RESPONSE = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%b"
TOKEN = b'{"access_token": "abc"}'


async def respond_and_close(connection: Connection) -> None:
    await connection.request()
    await connection.write(CLOSING_RESPONSE % (len(TOKEN), TOKEN))
