"""Formatting of JSON values for human readers."""

from relay.text.values import format_value


def test_nested_values_contain_no_python_literals():
    detail = {"marked": True, "until": None, "fields": ["url", "topics"], "jobs": {"billing": 0}, "topics": []}
    assert format_value(detail) == "(marked: yes, until: none, fields: [url, topics], jobs: (billing: 0), topics: none)"
