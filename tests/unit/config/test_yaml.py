"""YAML tags, directives, anchors and numbers. Errors give the line number but never the value."""

import json

import pytest

from relay.config import yaml_file
from tests.support.config_loading import Load, LoadErrors

DIRECTIVE = "unsupported version, only %YAML 1.1 and 1.2 are allowed; remove this line"
TAG = "the tag (!…) is unsupported or does not match the value; remove it, or quote text that begins with !"
COLLECTION = "unsupported tag (!…); remove it"
NO_ANCHOR = 'not YAML: alias (*…) without an anchor (&…); put text that begins with * in quotes, as in "*"'
ESCAPE = "escape sequence that is not a Unicode character; write the character itself"
YAML_1_1 = "%YAML 1.1\n---\n"
LEVEL = "log:\n  level: "


@pytest.mark.parametrize(
    ("text", "line"),
    [
        *((f"# a\n%{words}\n---\nlog: {{}}", f"2: {DIRECTIVE}") for words in ("YAML 1.3", "YAML 1.0")),
        ("%YAML\n---\nlog: {}", "1: not YAML: invalid or unsupported directive (%…); remove this line"),
        ("%YAML 1." + "9" * 5_000 + "\n---\nlog: {}", f"1: {DIRECTIVE}"),
        *(
            (f"{LEVEL}{value}", f"2: log.level: {TAG}")
            for value in (
                "!!bool hunter2",
                '!!int ""',
                "!!int 4.5",
                "!!float true",
                "!hunter2",
                "!<hunter2> x",
                "!!x y",
                "!!binary YWJj",
            )
        ),
        *(
            (f"{LEVEL}{value}", f"2: log.level: {COLLECTION}")
            for value in ("!x {hunter2: }", "!!omap [hunter2]", "!!set {hunter2: }")
        ),
        (
            f"{LEVEL}!hunter2!a b",
            '2: not YAML: put text that begins with ! in quotes, as in "!"',
        ),
        (f"{LEVEL}*hunter2", f"2: {NO_ANCHOR}"),
        (
            "log:\n  {level: hunter2,hunter2}",
            "2: key without a colon; put text that contains a comma in quotes",
        ),
        *(
            (f'{LEVEL}"hunter2{escape}"', f"2: {ESCAPE}")
            for escape in ("\\U00110000", "\\UFFFFFFFF", "\\ud800", "\\udf89\\ud83c")
        ),
        (f'{LEVEL}"hunter2\\q"', "2: not YAML: invalid escape sequence; double the backslash, or use single quotes"),
        (f'{LEVEL}"hunter2\nweb: 1', "3: not YAML: the quote on line 2 is not closed"),
        (f"{LEVEL}a\n  hunter2: b\nhunter2\nweb: 1", "5: not YAML: the key on line 4 has no colon followed by a space"),
        (f"{LEVEL}@hunter2", "2: not YAML: put text that begins with @, % or ` in quotes"),
        (
            f"{LEVEL}&hunter2:b",
            '2: anchor (&…) without an alias (*…); put text that begins with & in quotes, as in "&"',
        ),
        ("log:\n\tlevel: hunter2", "2: not YAML: indent with spaces, not tabs"),
        *(
            (f"database:\n  pool_size: {number}", f"2: database.pool_size: number with {len(number)} characters; {{}}")
            for number in ("9" * 5_000, "0x" + "f" * 5_000, "0." + "3" * 5_000, "-" + "9" * 64)
        ),
    ],
    ids=lambda value: str(value)[:24],
)
def test_a_yaml_error_is_one_sentence_without_the_value(
    refused: LoadErrors, recwarn: pytest.WarningsRecorder, text: str, line: str
) -> None:
    assert refused(text) == ["relay.yaml:" + line.format("quote it if it is text")]
    assert not recwarn.list


@pytest.mark.parametrize("value", ["*", "[*]", "*.paid", "*order", "[a, *]"])
def test_unquoted_star_is_rejected_with_advice(refused: LoadErrors, value: str) -> None:
    [line] = refused(f"destinations:\n  a:\n    topics: {value}")
    assert line.startswith("relay.yaml:3: ")
    assert line.endswith('put text that begins with * in quotes, as in "*"')


@pytest.mark.parametrize(
    ("topics", "line"),
    [
        ("[null]", "topics[0]: is empty; write text, in quotes if the text is null, or remove it"),
        ("[~]", "topics[0]: is empty; write text, in quotes if the text is null, or remove it"),
        ("[true]", "topics[0]: true: must be a valid string; quote it"),
        ("[12]", "topics[0]: 12: must be a valid string; quote it"),
        ("2024-01-01", "topics: is text; must be a list; write [2024-01-01]"),
        ("order.*", "topics: is text; must be a list; write [order.*]"),
    ],
)
def test_topics_must_be_a_list_of_strings(refused: LoadErrors, topics: str, line: str) -> None:
    text = f"destinations:\n  a:\n    url: https://a.example\n    signed: false\n    topics: {topics}"
    assert refused(text) == [f"relay.yaml:5: destinations.a.{line}"]


def test_unquoted_date_is_read_as_a_string(loaded: Load) -> None:
    text = (
        "destinations: {a: {url: 'https://a.example', signed: false, topics: [2024-01-01], headers: {X: 2024-01-01}}}"
    )
    [destination] = loaded(text).resolved_destinations()
    assert (destination.topics, destination.headers) == (("2024-01-01",), (("X", "2024-01-01"),))


def test_yaml_tag_that_matches_its_value_is_accepted(loaded: Load) -> None:
    settings = loaded("database: !!map {pool_size: !!int 0o11}\nreplica: {poll_s: !!float 2, name: !!str 12}")
    assert (settings.database.pool_size, settings.replica.poll_s, settings.replica.name) == (9, 2, "12")


def test_a_yaml_1_2_directive_is_accepted(loaded: Load) -> None:
    assert loaded("# ours\n%YAML 1.2 # indeed\n---\nlog: {level: debug}").log.level == "debug"


def test_deeply_nested_merges_are_rejected(refused: LoadErrors) -> None:
    text = "a0: &a0 {x: 1}\n" + "".join(f"a{n}: &a{n} {{<<: *a{n - 1}}}\n" for n in range(1, 900))
    [line] = refused(text)
    assert line.startswith("relay.yaml:")
    assert "aliases (*…) expand to more than 20 levels or 200000 values" in line


def test_a_mappings_own_keys_override_merged_ones(refused: LoadErrors) -> None:
    text = """\
        defaults: {signed: false}
        destinations:
          a: &a {url: 'https://a.example', deadline_s: 3}
          b:
            deadline_s: -1
            <<: *a
        """
    assert refused(text) == ["relay.yaml:5: destinations.b.deadline_s: -1: must be greater than 0"]


def test_deeply_nested_json_in_a_variable_is_rejected(refused: LoadErrors) -> None:
    [line] = refused("", RELAY_DEFAULTS_RETRY="[" * 100_000 + "]" * 100_000)
    assert line == "RELAY_DEFAULTS_RETRY: defaults.retry: is text; must be a mapping"
    [line] = refused("", RELAY_DEFAULTS_HEADERS='{"a":' * 900 + "1" + "}" * 900)
    assert line == "RELAY_DEFAULTS_HEADERS: defaults.headers: is text; must be a mapping"


def test_huge_number_in_a_variable_is_rejected(refused: LoadErrors) -> None:
    [line] = refused("", RELAY_DATABASE_POOL_SIZE="9" * 5_000)
    assert line.startswith("RELAY_DATABASE_POOL_SIZE: database.pool_size: ")
    assert len(line) < 200


@pytest.mark.parametrize(
    "head", [YAML_1_1, "%YAML 1.1 # ours\r\n---\r\n", "%TAG !x! tag:example.com,2026:\n---\n", "%EDITOR fold\n---\n"]
)
def test_yaml_directives_are_accepted(loaded: Load, head):
    assert loaded(f"{head}log: {{level: debug}}").log.level == "debug"


@pytest.mark.parametrize(
    ("head", "written", "number"),
    [
        ("", "010", 10),
        (YAML_1_1, "010", 8),
        (YAML_1_1, "!!int 010", 8),
        (YAML_1_1, "'010'", 10),
        (YAML_1_1, "08", 8),
        (YAML_1_1, "1:30", 90),
        (YAML_1_1, "1:00:00", 3_600),
        (YAML_1_1, "1:30.5", 90.5),
        ("", "86_400", 86_400),
        ("", "1_0.5", 10.5),
    ],
)
def test_numbers_are_parsed_according_to_the_files_yaml_version(loaded: Load, head, written, number):
    assert loaded(f"{head}retention:\n  dead_s: {written}").retention.dead_s == number


@pytest.mark.parametrize("text", [f"{YAML_1_1}replica: {{notify: no}}", "replica: {notify: !!bool false}"])
def test_boolean_setting_accepts_yaml_1_1_words(loaded: Load, text):
    assert loaded(text).replica.notify is False


@pytest.mark.parametrize("name", ["n", "billing.retry", "a/b", "größe", "a:b", "a@b"])
def test_alias_resolves_to_the_most_recent_anchor_with_that_name(loaded: Load, name):
    settings = loaded(f"""
        web:
          port: &{name} 1
          metrics_destinations: *{name}
        retention:
          batch: &{name} 2
          sweep_s: *{name}
    """)
    assert (settings.web.metrics_destinations, settings.retention.sweep_s) == (1, 2)


def test_ipv6_networks_need_no_quotes(loaded: Load):
    assert loaded("defaults: {egress: [10.0.0.0/8, ::1/128, fd00::]}").defaults.egress == (
        "10.0.0.0/8",
        "::1/128",
        "fd00::/128",
    )


@pytest.mark.parametrize("text", ["retention: {batch: 3, dead_s}", "? log\nretention: {batch: 3}"])
def test_key_without_a_colon_is_treated_as_empty(loaded: Load, text):
    assert loaded(text).retention.batch == 3


@pytest.mark.parametrize("head", ["", YAML_1_1])
@pytest.mark.parametrize("written", ["1_0", "1_0.5", "0b11", "+0x10", "yes", "n", "=", "2024-13-45"])
def test_text_that_other_parsers_convert_stays_text(loaded: Load, head, written):
    assert loaded(f"{head}replica:\n  name: {written}").replica.name == written


@pytest.mark.parametrize("line", ["level:\tdebug", "level: debug\t", "level: debug\t\t# why", "level: 'debug' \t"])
def test_tab_after_a_colon_or_value_is_accepted(loaded: Load, line):
    assert loaded(f"log:\n  {line}\n  format: json").log.level == "debug"


@pytest.mark.parametrize("value", ["debug", "'debug'", "debug # why"])
@pytest.mark.parametrize("line", ["\t", "    \t", "\t \r", "\t# why", "  \t# why: because", "\t\n\t#\n\t"])
def test_blank_line_or_comment_may_contain_tabs(loaded: Load, value, line):
    settings = loaded(f"{line}\nlog:\n{line}\n  level: {value}\n{line}\n  format: text\n{line}".encode())
    assert (settings.log.level, settings.log.format) == ("debug", "text")


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("a: x\ty \tz", "x\ty \tz"),
        ("a: [x\ty]", ["x\ty"]),
        ("a\t: x", "x"),
        ("{a\t:x}", "x"),
        ("a:\n \tx", "x"),
        ("a:\n-\tx", ["x"]),
        ("a: x\t\n \ty\n \t\n z", "x y\nz"),
        ("a: !!str\t1", "1"),
        ("a: |-\t# why\n  x\n  \t# text", "x\n\t# text"),
        ("%YAML\t1.2\t# why\n---\t\na: x", "x"),
        ('\t{\n\t"a":\t"x"\n}\n\t', "x"),
    ],
)
def test_tab_may_replace_a_space_that_is_not_indentation(text, value):
    assert yaml_file.parse_mapping("relay.yaml", text, ())[0] == {"a": value}


@pytest.mark.parametrize(
    "text",
    [
        "a:\n\tx",
        "a:\n  \tb: x",
        "a: x\n\ty",
        "a: x\n\tb: y",
        "a:\n \t- x",
        "a:\n-\tb: x",
        "a: |\n\t# Heading",
    ],
)
def test_tab_in_the_indentation_is_rejected(refused: LoadErrors, text):
    assert refused(text.encode()) == ["relay.yaml:2: not YAML: indent with spaces, not tabs"]


@pytest.mark.parametrize("indent", [None, 2, "\t"])
def test_json_escapes_keep_their_meaning(indent):
    content = {"\N{PARTY POPPER}": ["Paid \N{PARTY POPPER}\U0010ffff", "\ufeffé\u2028\t\\ud83c"]}
    assert yaml_file.parse_mapping("relay.yaml", json.dumps(content, indent=indent), ())[0] == content


@pytest.mark.parametrize("blank", ["  \n", "\n   \n", " \r\n  \r\n"])
def test_block_of_text_may_start_with_a_line_of_spaces(loaded: Load, blank):
    text = f"endpoints:\n  keys: [{{env: K}}]\n  topics:\n    a.b:\n      description: >\n{blank}        Paid.\n"
    assert "Paid." in loaded(text.encode(), K="QUJD" * 10 + "QUI=").endpoints.topics["a.b"].description


def test_parsing_stops_at_the_limit_on_values(refused: LoadErrors, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(yaml_file, "MAX_NODES", 10)
    assert refused("- a\n" * 20 + "- @invalid") == ["relay.yaml:10: more than 20 levels or 10 values"]
