"""A templated body is always uncompressed UTF-8 JSON, so headers that declare another format cause a warning."""

import pytest

from relay.config import warnings
from tests.support.config_loading import Load
from tests.unit.config.snippets import entry


@pytest.mark.parametrize(
    ("content_type", "warns"),
    [
        ("application/x-www-form-urlencoded", True),
        ("multipart/form-data; boundary=json", True),
        ("text/xml", True),
        ("text/plain", True),
        ("application/json; charset=iso-8859-1", True),
        ('Application/JSON; charset="UTF-8"', False),
        ("application/cloudevents+json", False),
        ("application/x-amz-json-1.0", False),
        ("application/octet-stream", False),
    ],
)
def test_non_json_content_type_with_a_body_template_warns(loaded: Load, content_type: str, *, warns: bool) -> None:
    found = warnings(loaded(entry("body: {a: 1}", f"content_type: '{content_type}'")))
    assert ["body is always JSON in UTF-8" in each for each in found] == [True] * warns
    assert warnings(loaded(entry(f"content_type: '{content_type}'"))) == []


def test_content_encoding_header_with_a_body_template_warns(loaded: Load) -> None:
    [found] = warnings(loaded(entry("body: {a: 1}") + "    headers: {content-encoding: gzip}\n"))
    assert found.startswith("destinations.chat.headers has Content-Encoding")
