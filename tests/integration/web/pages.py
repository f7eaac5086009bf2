"""Helpers that extract job lists, tabs and remedies (suggested fixes) from the dashboard's HTML."""

import html
import re

import httpx

_TAB = re.compile(r'<a href="([^"]+)"[^>]*>(\w+) <span class="count">([^<]+)</span>')
_ROW = re.compile(r'scope="row"><a href="/admin/jobs/(\d+)"')


async def listed_job_ids(browser: httpx.AsyncClient, link: str) -> list[int]:
    """Returns the job ids listed on the linked page and on all following pages."""
    page = (await browser.get(html.unescape(link))).raise_for_status().text
    following = re.search(r'rel="next" href="([^"]+)"', page)
    return [*map(int, _ROW.findall(page)), *(await listed_job_ids(browser, following[1]) if following else ())]


async def tabs(browser: httpx.AsyncClient, query: str) -> dict[str, str]:
    """Returns the job count of each tab by name, omitting tabs that show no count."""
    return {name: count for _, name, count in _TAB.findall((await browser.get(f"/admin/jobs?{query}")).text)}


async def remedies(browser: httpx.AsyncClient, path: str = "/admin/") -> str:
    """Returns the HTML of all remedies on a page."""
    return "".join(re.findall(r'<div class="remedy">(.*?)</div>', (await browser.get(path)).text, re.DOTALL))


def buttons(text: str) -> list[str]:
    """Returns the URLs that the buttons link to."""
    return [html.unescape(each) for each in re.findall(r'class="button" href="([^"]+)"', text)]
