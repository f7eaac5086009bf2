"""docs/reference/metrics.md matches the code."""

from relay.telemetry.instruments import HISTOGRAMS, INSTRUMENTS
from tests.integration.telemetry.metrics.series import prometheus_name
from tests.support.markdown import inline_code, table

PAGE = "docs/reference/metrics.md"


def test_metrics_doc_lists_exactly_the_defined_metrics() -> None:
    rows = [[inline_code(cell) or cell for cell in row[:-1]] for row in table(PAGE, "metric")]
    assert rows == [
        [
            [each.name],
            [prometheus_name(each.name, each.unit, each.kind)],
            each.kind,
            [*each.labels] or "–",
        ]
        for each in (*INSTRUMENTS, *HISTOGRAMS)
    ]


def test_metrics_doc_descriptions_match_the_code() -> None:
    assert [row[-1] for row in table(PAGE, "metric")] == [each.description for each in (*INSTRUMENTS, *HISTOGRAMS)]


def test_no_metric_label_is_an_id_key_or_url() -> None:
    labels = {label for each in (*INSTRUMENTS, *HISTOGRAMS) for label in each.labels}
    assert labels == {
        "database", "destination", "error_class", "holder", "loop", "outcome", "reason", "state", "topic", "version"
    }  # fmt: skip
