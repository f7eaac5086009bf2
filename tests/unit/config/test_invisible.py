"""No-break spaces and invisible characters in YAML are reported where they are, and by name."""

import pytest

from relay.config import warnings
from tests.support.config_loading import Load, LoadErrors

FILE = """\
destinations:
  a:
    url: https://a.example # größe
    signed: false
    topics:
      - order.paid
    retry: {base_s: 1, cap_s: 2}
log:
  level: info
"""
SPACE, NOTHING = "type an ordinary space instead", "delete it"


def test_no_break_space_is_reported_with_its_line_and_column(refused: LoadErrors):
    places = [index for index, each in enumerate(FILE) if each == " " and FILE[index - 1] != "#"]
    for index in places:
        line, column = FILE.count("\n", 0, index) + 1, index - FILE.rfind("\n", 0, index)
        text = f"{FILE[:index]}\xa0{FILE[index + 1 :]}"
        # Python parses a number despite a no-break space, so the unknown key `missing` forces an error.
        [message] = refused(f"{text}missing: 1\n".encode())
        assert message.startswith(f"relay.yaml:{line}: no-break space (U+00A0) in column {column}; {SPACE}")


@pytest.mark.parametrize(
    ("character", "name", "remedy"),
    [
        ("\u202f", "narrow no-break space (U+202F)", SPACE),
        ("\u3000", "ideographic space (U+3000)", SPACE),
        ("\u200b", "zero width space (U+200B)", NOTHING),
        ("\ufeff", "zero width no-break space (U+FEFF)", NOTHING),
        ("\xad", "soft hyphen (U+00AD)", NOTHING),
        ("\u2028", "line separator (U+2028)", NOTHING),
        ("\x85", "invisible character (U+0085)", NOTHING),
    ],
)
def test_other_invisible_characters_are_reported_by_name_with_a_fix(refused: LoadErrors, character, name, remedy):
    assert refused(FILE.replace("signed:", f"sig{character}ned:").encode()) == [
        f"relay.yaml:4: {name} in column 8; {remedy}, or put text that needs it in quotes"
    ]


def test_valid_file_containing_a_no_break_space_warns(loaded: Load):
    settings = loaded(FILE.replace("base_s: 1", "base_s: 1\xa0s"))
    assert settings.destinations["a"].retry.base_s == 1
    [warning] = warnings(settings)
    assert "relay.yaml:7: no-break space (U+00A0) in column 22" in warning


def test_no_break_spaces_in_quotes_and_comments_do_not_mask_other_errors(refused: LoadErrors):
    [line] = refused('#\xa0a\nweb: {host: \'a\xa0b\'} # c\xa0d\nlog: {level: "\\"\xa0"}')
    assert line.startswith("relay.yaml:3: log.level: ")


def test_control_character_after_non_ascii_text_reports_the_correct_line(refused: LoadErrors):
    [line] = refused(f"# {'ж' * 40}\nlog: \x01\n" + "#\n" * 40)
    assert line.startswith("relay.yaml:2: control character")
