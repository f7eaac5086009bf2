"""The names of the metrics, and their values in a scrape."""

from relay.telemetry import prometheus
from relay.telemetry.instruments import HISTOGRAMS, INSTRUMENTS
from relay.telemetry.series import SeriesCollector
from tests.support.telemetry.scrape import Scrape

SINGLE_DB_METRICS = [
    each
    for each in (*INSTRUMENTS, *HISTOGRAMS)
    if not each.name.startswith("relay.database") or each.name == "relay.database.read_only"
]


def prometheus_name(name: str, unit: str, kind: str) -> str:
    """Returns the name of an instrument in Prometheus."""
    seconds = "_seconds" if unit == "s" else ""
    return name.replace(".", "_") + seconds + ("_total" if kind == "counter" else "")


def render_scrape(series: SeriesCollector) -> Scrape:
    return Scrape(prometheus.render(series).decode())


ASLEEP, SEEN_AGE = "relay_database_asleep", "relay_database_seen_age_seconds"
SAMPLE_AGE, POLL_AGE = "relay_sample_age_seconds", "relay_database_looked_age_seconds"


def by_database(scrape: Scrape, metric: str) -> dict[str | None, float]:
    return {dict(labels).get("database"): value for (name, labels), value in scrape.series.items() if name == metric}
