"""The Jinja filters and macros that all web pages share."""

from datetime import UTC, datetime, timedelta

import pytest

from relay.text.times import LATEST
from relay.web.ui.environment import environment
from relay.web.ui.filters import count, relative

NOW = datetime(2026, 1, 31, 12, tzinfo=UTC)


@pytest.mark.parametrize(
    ("age_s", "text"),
    [
        (-2, "just now"),
        (59, "59 s ago"),
        (60, "1 min ago"),
        (7_199, "1 h ago"),
        (259_200, "3 d ago"),
        (-90, "in 1 min"),
    ],
)
def test_relative_time_shows_only_its_largest_unit(age_s: int, text: str) -> None:
    assert relative(NOW - timedelta(seconds=age_s), NOW).endswith(f">{text}</time>")


def test_relative_time_includes_the_exact_timestamp_in_its_attributes() -> None:
    assert relative(NOW, NOW).startswith('<time datetime="2026-01-31T12:00:00+00:00" title="2026-01-31 12:00:00Z">')


def test_missing_or_out_of_range_time_is_shown_as_a_placeholder() -> None:
    assert (relative(None), relative(LATEST)) == ("–", "a time after the year 9999")


def test_count_at_its_cap_is_shown_with_a_plus_sign() -> None:
    assert [count(999, 1_000), count(1_000, 1_000), count(1_000), count(None)] == ["999", "1,000+", "1,000", "–"]


@pytest.mark.parametrize(
    "use",
    [
        "{{ ui.navigation([(text, text)], text) }}",
        "{{ ui.heading(text, text) }}",
        "{% call ui.heading(text) %}{{ text }}{% endcall %}",
        "{% call ui.card(text, text) %}{{ ui.badge(text, text) }}{{ ui.code(text, text) }}{% endcall %}",
        "{% call ui.tabs(text) %}{{ ui.tab(text, text, true, text) }}{% endcall %}",
        "{% call ui.notice(text, text) %}{% call ui.empty(text) %}{% endcall %}{% endcall %}",
        "{{ ui.field(text, text, text, text, placeholder=text) }}{{ ui.select(text, text, [text], text, text) }}",
        "{% call ui.table(text, [text]) %}{% call ui.cell(text) %}{{ text }}{% endcall %}{% endcall %}",
    ],
)
def test_macros_escape_html_in_their_arguments(use: str) -> None:
    template = environment("relay.web.ui").from_string('{% import "ui/macros.html" as ui %}' + use)
    page = template.render(text='"><i>')
    assert "&#34;&gt;&lt;i&gt;" in page
    assert "<i>" not in page


@pytest.mark.parametrize(
    ("use", "text", "shown"),
    [
        ("{{ text }}", "a\u202e\u2066\u200f\x1b\x9b\n<", r"a\u202e\u2066\u200f\x1b\x9b\n&lt;"),
        ("{{ [text]|join ~ text }}", "\u202e", r"\u202e\u202e"),
        ("{{ text }}", "שלום\xa0می\u200cرود\u3000👩\u200d💻", "שלום\xa0می\u200cرود\u3000👩\u200d💻"),
        ("{{ text|multiline }}", "a\r\n\tb\rc\u202e<", "a\r\n\tb\\rc\\u202e&lt;"),
        ("{{ text|verbatim }}", '\u202e\n"', "\u202e\n&#34;"),
    ],
)
def test_control_characters_are_escaped_except_by_the_verbatim_filter(use: str, text: str, shown: str) -> None:
    assert environment("relay.web.ui").from_string(use).render(text=text) == shown
