"""Receivers for the capacity tests: real servers with low limits, and unlimited ones that must not be throttled."""

import asyncio
import contextlib
import random

from aiohttp import web

from tests.support.gunicorn import run_gunicorn
from tests.support.nginx import nginx
from tests.support.receiver import Receiver

_APPLICATION = """
import time

def application(environment, start_response):
    environment["wsgi.input"].read()
    time.sleep(1)
    start_response("204 No Content", [])
    return []
"""


@contextlib.asynccontextmanager
async def unlimited_receiver(_folder, *, takes_s, failing=0.0, status=503):
    """Yields the URL of a receiver that takes any number of requests, and fails a share of them at random."""
    rng = random.Random(1)

    async def respond(_arrival):
        if rng.random() < failing:
            return web.Response(status=status)
        await asyncio.sleep(takes_s)
        return web.Response(status=204)

    async with Receiver(respond) as receiver:
        yield receiver.url()


@contextlib.asynccontextmanager
async def _limited(folder, zone, limit, *, takes_s, retry_after):
    header = "add_header Retry-After 1 always;" if retry_after else ""
    async with (
        unlimited_receiver(folder, takes_s=takes_s) as url,
        nginx(folder, f"{limit} {header} proxy_pass {url};", zone) as origin,
    ):
        yield f"{origin}/relay/"


def limit_conn(folder, *, retry_after=False):
    """nginx allows 8 concurrent requests to an application that takes 100 ms, and returns 429 for the rest."""
    zone = "limit_conn_zone $server_port zone=all:1m; limit_conn_status 429; limit_conn_log_level info;"
    return _limited(folder, zone, "limit_conn all 8;", takes_s=0.1, retry_after=retry_after)


def limit_req(folder, *, retry_after=False):
    """nginx allows 20 requests per second with bursts of 10, and returns 429 for the rest."""
    zone = "limit_req_zone $server_port zone=all:1m rate=20r/s; limit_req_status 429; limit_req_log_level info;"
    return _limited(folder, zone, "limit_req zone=all burst=10 nodelay;", takes_s=0.0, retry_after=retry_after)


@contextlib.asynccontextmanager
async def gunicorn(folder):
    """gunicorn with four workers that take 1 s per request. Other requests wait in the listen queue."""
    (folder / "slow.py").write_text(_APPLICATION)
    async with run_gunicorn(folder, "slow") as port:
        yield f"http://127.0.0.1:{port}/"
