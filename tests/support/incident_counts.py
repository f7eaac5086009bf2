"""Parses the job counts from every interface that shows them, and queries the true counts with plain SQL."""

import json
import re
from collections.abc import Mapping
from typing import Any

import httpx

from tests.support.queries import Connection
from tests.support.telemetry.scrape import Scrape

#: Keyed by (destination, count name). `ep.*` stands for all endpoints, and "" for unrouted jobs.
Counts = dict[tuple[str, str], object]

STATES = ("due", "retrying", "scheduled", "running", "blocked", "dead")
_COLUMNS = {"Waiting": "backlog", "Dead": "dead"}
_TRUTH = """
SELECT CASE WHEN destination LIKE 'ep.%' THEN 'ep.*' ELSE coalesce(destination, '') END AS name,
       count(*) FILTER (WHERE status = 'pending' AND run_at <= now()) AS due,
       count(*) FILTER (WHERE status = 'pending' AND run_at > now()) AS later,
       count(*) FILTER (WHERE status = 'pending' AND run_at > now() AND attempts > 0) AS retrying,
       count(*) FILTER (WHERE status = 'pending' AND run_at > now() AND attempts = 0) AS scheduled,
       count(*) FILTER (WHERE status = 'running') AS running,
       count(*) FILTER (WHERE status = 'blocked') AS blocked,
       count(*) FILTER (WHERE status = 'dead') AS dead,
       count(*) FILTER (WHERE status = 'dead' AND holds_lane) AS standing_lanes,
       count(*) FILTER (WHERE status IN ('pending', 'blocked')) AS waiting,
       count(*) FILTER (WHERE status IN ('pending', 'blocked', 'running')
                          AND (attempts = 0 AND scheduled_at > now() AND run_at > now()) IS NOT TRUE) AS backlog,
       count(*) FILTER (WHERE status = 'unrouted') AS unrouted
  FROM outbox.job
 GROUP BY 1
"""


async def query_counts(connection: Connection) -> Counts:
    cursor = await connection.execute(_TRUTH)
    columns = [each.name for each in cursor.description or ()][1:]
    return {(name, key): n for name, *row in await cursor.fetchall() for key, n in zip(columns, row, strict=True)}


def parse_json(status: Mapping[str, Any]) -> Counts:
    """Parses `relay status --json` or the API response. A capped count becomes "N+", which never equals a number."""
    found: Counts = {("", "unrouted"): _marked(status["unrouted"], more=status["unrouted_more"])}
    for view in status["destinations"]:
        each = view.get("status", view)
        for key in (*STATES, "later", "standing_lanes"):
            found[each["name"], key] = _marked(each[key], more=key in each["capped"])
    counts = status["endpoints"]["counts"]
    found["ep.*", "waiting"] = _marked(counts["pending"] + counts["blocked"], more=counts["waiting_more"])
    found["ep.*", "dead"] = _marked(counts["dead"], more=counts["dead_more"])
    return found


def parse_text(text: str) -> Counts:
    """Reads the output of `relay status`."""
    [table] = [each for each in text.split("\n\n") if each.startswith("DESTINATION")]
    head, *rows = (re.split("  +", line) for line in table.splitlines())
    found = _of_unrouted(text, r"([\d,+]+) unrouted jobs")
    for row in rows:
        if row[0] and row[1:]:
            found |= {(row[0], key): _number(row[head.index(label.upper())]) for label, key in _COLUMNS.items()}
    return found


def parse_overview(page: httpx.Response) -> Counts:
    text = re.sub(r"At least ([\d,]+)", r"\1+", page.text)
    found = _of_unrouted(text, r"([\d,+]+) jobs have no destination")
    return found | parse_table(page, "Destinations")


def parse_table(page: httpx.Response, caption: str) -> Counts:
    """Parses a dashboard table that has one row per destination."""
    found: Counts = {}
    for row in page.text.split(f">{caption}</caption>")[1].split("</table>")[0].split('scope="row">')[1:]:
        name = _plain(row.split("</th>")[0]).replace("All endpoints", "ep.*")
        cells = dict(re.findall(r'data-label="(\w+)"[^>]*>(.*?)</td>', row, re.DOTALL))
        found |= {(name, key): _number(_plain(cells[label])) for label, key in _COLUMNS.items()}
    return found


def parse_databases(listed: Mapping[str, Any]) -> Counts:
    [database] = listed["databases"]
    return {
        (each["name"], key): _marked(each["backlog"][key], more=key in each["backlog"]["capped"])
        for each in database["destinations"]
        for key in STATES
        if key != "running"
    }


def parse_metrics(scrape: Scrape) -> Counts:
    keys = {f"relay_backlog_{key}": key for key in ("due", "later", "retrying", "scheduled", "blocked")}
    keys["relay_dead_letters"] = "dead"
    found: Counts = {
        (dict(labels)["destination"], keys[name]): value
        for (name, labels), value in scrape.series.items()
        if name in keys
    }
    found["", "unrouted"] = scrape.value("relay_jobs_unrouted")
    found["ep.*", "waiting"] = scrape.value("relay_endpoint_backlog")
    found["ep.*", "dead"] = scrape.value("relay_endpoint_dead_letters")
    return found


def parse_chart(name: str, traffic: Mapping[str, Any]) -> Counts:
    """Parses the latest sampled interval in a `/v1/traffic` response."""
    step = [each for each in traffic["steps"] if each["sampled"]][-1]
    keys = {"waiting": "backlog", "dead": "dead"}
    return {(name, key): _marked(step[column], more=step["capped"]) for key, column in keys.items()}


def parse_json_lines(output: str) -> list[Any]:
    return [json.loads(line) for line in output.splitlines()]


def _of_unrouted(text: str, pattern: str) -> Counts:
    return {("", "unrouted"): _number(re.findall(pattern, text)[0])}


def _marked(number: int, *, more: bool) -> object:
    return f"{number}+" if more else number


def _number(text: str) -> object:
    return text if text.endswith("+") else int(text.replace(",", ""))


def _plain(markup: str) -> str:
    return re.sub("<[^>]*>", "", markup).strip()
