"""Reading `endpoints.topics.NAME.schema`, and what `relay check` reports about it."""

import json
import socket
import sys

import pytest

from relay.config.endpoints import schema_validation
from relay.config.endpoints.schemas import load_schemas
from relay.operator.check.topic_schemas import check_topic_schemas
from tests.support.config_loading import loaded, refused  # noqa: F401 - fixtures
from tests.support.schema_dialects import CASES
from tests.support.topic_schemas import ORDER, load_valid

SMALL = {"type": "object", "properties": {"größe": {"type": "number", "maximum": 1e3}}}
TEXT = json.dumps(SMALL, indent="\t", ensure_ascii=False)
YAML = "---\n# A comment\ntype: object\nproperties:\n  größe: {type: number, maximum: 1e3}\n"


def configuration(**entry):
    return json.dumps({"endpoints": {"keys": [{"env": "S"}], "topics": {"order.paid": entry}}})


@pytest.fixture
def check(loaded):  # noqa: F811
    def run(**entry):
        return [(each.level, each.sentence) for each in check_topic_schemas(loaded(configuration(**entry)))]

    return run


@pytest.mark.parametrize(
    ("name", "data"),
    [
        ("a.json", TEXT.replace("\n", "\r\n").encode("utf-8-sig")),
        ("a.JSON", TEXT.encode("utf-16")),
        ("a.json", TEXT.encode() + b" " * 100_000),
        ("no-suffix", TEXT.encode()),
        ("no-suffix", YAML.encode()),
        ("a.yml", YAML.encode("utf-16")),
    ],
    ids=["BOM and CRLF", "UTF-16", "larger than a secret", "JSON", "YAML", "YAML in UTF-16"],
)
def test_schema_file_is_read_as_editors_save_it(loaded, tmp_path, name, data):  # noqa: F811
    (tmp_path / name).write_bytes(data)
    schemas, _ = load_schemas(loaded(configuration(schema={"file": str(tmp_path / name)})).endpoints.topics)
    assert schemas["order.paid"].components == {"OrderPaid": SMALL}


@pytest.mark.parametrize(
    ("name", "data", "message"),
    [
        ("a.json", None, "a.json: cannot be read: No such file"),
        ("a.json", b"", "a.json:1: not JSON"),
        ("a.json", b'{\n// note\n"type": "object"}', "a.json:2: not JSON at column 1"),
        ("a.json", b'{"type": "object", "type": "array"}', "duplicate key 'type'"),
        ("a.json", b'{"type": "number", "maximum": 1e999}', "NaN or Infinity"),
        ("a.json", TEXT.encode("cp1252"), "save it as UTF-8"),
        ("a.json", b"[]", "expected a JSON Schema"),
        ("a.yaml", b"- a", "expected a JSON Schema"),
        ("a.yaml", b"type: [string, null]", "write the type null in quotes"),
        ("a.json", b'{"order_id": 42}', "describes no payload"),
        ("a.json", b" " * (2**20 + 1), "over 1048576 bytes; remove unused definitions"),
        ("a.json", b'{"not":' * 51 + b"{}" + b"}" * 51, "more than 50 levels"),
        ("a.json", b"[" * 200_000, "more than 50 levels"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_unusable_schema_file_fails_the_check_but_not_the_configuration(check, tmp_path, name, data, message):
    if data is not None:
        (tmp_path / name).write_bytes(data)
    [(level, text)] = check(schema={"file": str(tmp_path / name)})
    assert level == "fault"
    assert "endpoints.topics.order.paid.schema: " in text
    assert message in text


@pytest.mark.parametrize(
    ("schema", "message"),
    [
        ({"properties": {"a": {"type": "text"}}}, "invalid JSON Schema at #/properties/a/type"),
        ({"$ref": "#/$defs/a", "$defs": {"a": {"required": True}}}, "invalid JSON Schema at #/$defs/a/required"),
        ({"$ref": "#/$defs/missing"}, "matches no schema"),
        ({"$ref": "address.json"}, "is outside this schema"),
        ({"allOf": [{"$ref": "#"}]}, "refers to itself endlessly"),
        ({"items": {"$dynamicRef": "#a"}}, "$dynamicRef is not supported"),
        ({"type": "object", "$schema": "http://json-schema.org/draft-03/schema#"}, "$schema is not draft 4"),
    ],
)
def test_invalid_schema_fails_the_check(check, schema, message):
    [(level, text)] = check(schema=schema)
    assert level == "fault"
    assert message in text


def test_deepest_allowed_schema_can_be_validated():
    assert load_valid({"a": json.loads('{"items":' * 50 + "{}" + "}" * 50)})


def test_remote_reference_is_rejected_without_a_connection(check):
    with socket.create_server(("127.0.0.1", 0)) as server:
        url = f"http://127.0.0.1:{server.getsockname()[1]}/order.json"
        [(_, message)] = check(schema={"$id": url, "items": {"$ref": "item.json"}}, example=[1])
        assert "never reads other files or URLs" in message
        server.settimeout(0)
        with pytest.raises(BlockingIOError):
            server.accept()


@pytest.mark.parametrize("schema", ["order.json", {"env": "S"}, {"file": "a.json", "type": "object"}, {"file": ""}])
def test_setting_must_be_a_mapping_or_a_file_reference(refused, schema):  # noqa: F811
    [line] = refused(configuration(schema=schema))
    assert line.endswith("expected a JSON Schema as a mapping, or only {file: PATH}")


def test_schema_data_that_looks_like_a_secret_reference_stays_data(loaded):  # noqa: F811
    schema = {"type": "object", "examples": [{"env": "S"}, {"file": "invoice.pdf"}]}
    schemas, _ = load_schemas(loaded(configuration(schema=schema)).endpoints.topics)
    assert schemas["order.paid"].components == {"OrderPaid": schema}


def test_matching_example_passes_the_check(check):
    assert check(schema=ORDER, example={"order_id": 1, "items": []}) == [("ok", "validated 1 schema and 1 example")]


def test_mismatching_example_fails_the_check_with_the_path_of_the_field(check):
    [(level, message)] = check(schema=ORDER, example={"order_id": 1, "items": [{"sku": "a", "parts": [{"sku": 7}]}]})
    assert level == "fault"
    assert "example: does not match the schema at $.items[0].parts[0].sku: 7 is not of type 'string'" in message


@pytest.mark.parametrize(("total", "level"), [(19.99, "ok"), (20, "ok"), ("text", "ok"), (19.995, "fault")])
def test_multiple_of_is_evaluated_in_decimal(check, total, level):
    schema = {"$schema": "https://json-schema.org/draft/2020-12/schema", "properties": {"total": {"multipleOf": 0.01}}}
    assert [each for each, _ in check(schema=schema, example={"total": total})] == [level]


def test_pattern_that_python_lacks_is_only_a_warning(check):
    [(level, message)] = check(schema={"type": "string", "pattern": r"^\p{L}+$"}, example="a")
    assert (level, "Python does not support the pattern" in message) == ("warning", True)


def test_check_warns_without_jsonschema(check, monkeypatch):
    monkeypatch.setitem(sys.modules, "jsonschema", None)
    [(level, message)] = check(schema=ORDER, example={})
    assert (level, "pip install '.[schemas]'" in message) == ("warning", True)


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("a.yaml", "type: string\ndescription: Order #1", "a.yaml:2: description: ends at the #"),
        ("a.yaml", "type: string\nenum: [a, 01234]", "a.yaml:2: enum[1]: number with a leading zero"),
        ("a.yaml", "type: string\nnullable: yes", "a.yaml:2: nullable: is read as a string"),
        ("a.yaml", "type: string\n\u200bmaxLength: 1", "a.yaml:2: zero width space"),
        ("a.yaml", "type: string\nenum: [a, 0.12345678901234567890]", "number that would be rounded"),
    ],
)
def test_schema_file_gets_the_warnings_of_an_inline_schema(check, tmp_path, name, text, message):
    (tmp_path / name).write_text(text)
    [(level, warning)] = check(schema={"file": str(tmp_path / name)}, example="a")
    assert (level, message in warning) == ("warning", True)


@pytest.mark.parametrize("name", ["a.json", "a.yaml"])
def test_bounds_with_more_digits_than_a_float_cause_no_warning(check, tmp_path, name):
    (tmp_path / name).write_text('{"type": "number", "minimum": 4.9E-324, "maximum": 79228162514264337593543950335.0}')
    assert [level for level, _ in check(schema={"file": str(tmp_path / name)}, example=1)] == ["ok"]


@pytest.mark.parametrize("line", ["$ref: #/$defs/a", "discriminator:\n  mapping:\n    a: #/$defs/a"])
def test_unquoted_reference_in_a_file_is_explained_with_its_line(check, tmp_path, line):
    (tmp_path / "a.yaml").write_text(f"type: object\n{line}\n$defs: {{a: {{}}}}")
    (_, fault), (_, warning) = check(schema={"file": str(tmp_path / "a.yaml")})
    assert "write it in quotes" in fault
    assert f"a.yaml:{2 + line.count(chr(10))}: " in warning


NESTED = {str(n): {"allOf": [{"$ref": f"#/$defs/{n + 1}"}] * 2} for n in range(40)} | {"40": {}}


@pytest.mark.parametrize(
    "schema",
    [{"$ref": "#/$defs/0", "$defs": NESTED}, {"type": "string", "pattern": "^(a+)+$"}],
    ids=["allOf", "pattern"],
)
def test_endless_validation_is_stopped_with_a_warning(check, monkeypatch, schema):
    monkeypatch.setattr(schema_validation, "_BASE_LIMIT_S", 0.05)
    [(level, message)] = check(schema=schema, example="a" * 60 + "!")
    assert (level, "not checked: validation was stopped" in message) == ("warning", True)


def test_schema_without_an_example_is_a_warning(check):
    [(level, message)] = check(schema=ORDER)
    assert (level, "order.paid: has a schema but no example" in message) == ("warning", True)


def test_example_that_violates_only_the_discriminator_is_a_warning(check):
    [(level, message)] = check(schema=CASES["tags only in the names"].schema, example={"method": "x", "iban": "a"})
    assert (level, "discriminator" in message) == ("warning", True)


def test_broken_subtype_that_nothing_refers_to_is_only_a_warning(check):
    base = {"type": "object", "discriminator": {"propertyName": "by", "mapping": {"a": "Broken"}}}
    definitions = {"Base": base, "Broken": {"allOf": [{"$ref": "#/$defs/Base"}, {"type": "file"}]}}
    [(level, message)] = check(schema={"$ref": "#/$defs/Base", "$defs": definitions}, example={})
    assert (level, "the discriminator is ignored" in message) == ("warning", True)


def test_check_is_silent_without_schemas(check):
    assert check(example={}) == []


def test_broken_subtype_that_the_schema_does_not_name_is_ignored(check):
    base = {"type": "object", "discriminator": {"propertyName": "by"}}
    definitions = {"Base": base, "Broken": {"allOf": [{"$ref": "#/$defs/Base"}, {"$ref": "other.json"}]}}
    [(level, _)] = check(schema={"$ref": "#/$defs/Base", "$defs": definitions}, example={})
    assert level == "ok"


@pytest.mark.parametrize(
    "condition", [lambda test: {"not": test}, lambda test: {"if": test, "then": False}], ids=["not", "if"]
)
def test_example_that_fails_only_because_of_nullable_is_a_warning(check, condition):
    schema = {"properties": {"a": condition({"type": "string", "nullable": True})}}
    [(level, message)] = check(schema=schema, example={"a": None})
    assert (level, "nullable" in message) == ("warning", True)
