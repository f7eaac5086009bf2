"""Rendering a job's request body from the `body` template of a `requests` entry."""

import hashlib
import json
from dataclasses import replace

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from relay.cooperative import run_blocking
from relay.model.body import NO_BODY, BodySecret
from relay.model.destination import RequestTemplate
from relay.rules.requests.body import UnusableBodyError, render_body
from relay.rules.requests.body_syntax import MAX_BODY_BYTES, BodySyntaxError, parse_body
from tests.support.doc_examples.wire import JOB
from tests.support.profiling import count_calls

MIB = 1 << 20
PAYLOAD = r'{"n": 19.90, "s": "a\"\u00e9{topic}", "no": null, "o": {"a b": [1, true, "x"]}, "n}|": 7}'


def work(written, payload=PAYLOAD, suffix="", **columns):
    job = replace(JOB, body=payload.encode() if isinstance(payload, str) else payload, **columns)
    return render_body(job, RequestTemplate("*", body=parse_body(written)), suffix)


def rendered(*arguments, **columns):
    return run_blocking(work(*arguments, **columns)).body.decode()


def parse_exactly(text):
    """Parses JSON, preserving the exact digits of each number and the order of keys."""

    def number(digits):
        return ("number", digits)

    return json.loads(text, parse_int=number, parse_float=number, parse_constant=pytest.fail)


def sha256(text):
    return hashlib.sha256(text.encode()).hexdigest()


@pytest.mark.parametrize(
    ("written", "sent"),
    [
        ({"a": [1, 2.5, True, None, "é\n", {}, []]}, r'{"a":[1,2.5,true,null,"é\n",{},[]]}'),
        ("{$}", PAYLOAD),
        (["{$.n}", "{$.no}", "{$.o}"], '[19.90,null,{"a b": [1, true, "x"]}]'),
        (["{$.o['a b'][1]}", '{$.o["a b"][-1]}', "{$['n}|']}"], '[true,"x",7]'),
        ("{$.s}", r'"a\"\u00e9{topic}"'),
        ("<{$.s}>", r'"<a\"\u00e9{topic}>"'),
        ("{$.n} {$.no} {$.o}", r'"19.90 null {\"a b\": [1, true, \"x\"]}"'),
        ("{$.n}{$.n}", '"19.9019.90"'),
        ({"{{a}}": "{{topic}} {{{topic}}}"}, '{"{a}":"{topic} {order.paid}"}'),
        (["{$.x|1.50}", "{$.no | {}}", "{$.n|0}", "{$.n.x|[]}", "{tenant|null}"], "[1.50,{},19.90,[],null]"),
        ('{$.x|"a}"} {$.x|0}{tenant|""}', '"a} 0"'),
        ("", '""'),
    ],
)
def test_body_template_renders_as_json_with_the_jobs_values_substituted(written, sent):
    assert rendered(written) == sent


def test_job_metadata_and_payload_text_fields_render_as_strings():
    key = f"{JOB.idempotency_key}-north"
    expected = {
        "topic": "order.paid",
        "sequence": "7",
        "entity_key": 'a:"é/:',
        "entity_id": '"é/:',
        "entity_key_sha256": sha256('a:"é/:'),
        "tenant": "acme",
        "database": "north",
        "idempotency_key": key,
        "idempotency_key_sha256": sha256(key),
        "payload_text": "not\0json",
    }
    written = {name: f"{{{name}}}" for name in expected}
    sent = rendered(written, "not\0json", "{database}", entity_key='a:"é/:', tenant="acme", database_name="north")
    assert json.loads(sent) == expected


@pytest.mark.parametrize("number", ["1e400", "-0", "0.10", "1E+2", "9" * 5_000, "0." + "1" * 50], ids=len)
def test_number_from_the_payload_keeps_all_its_digits(number):
    assert rendered(["{$[0]}", "={$[0]}", "{$}"], f"[{number}]") == f'[{number},"={number}",[{number}]]'


def test_last_duplicate_key_in_the_payload_wins():
    assert rendered(["{$.a.x|0}", "{$.a.y}"], r'{"a": {"x": 1}, "\u0061": {"y": 2}}') == "[0,2]"


def test_body_secret_is_sent_but_redacted_in_previews_and_repr():
    form = RequestTemplate("*", body=parse_body({"key": BodySecret('hunter2"{topic}')}))
    assert json.loads(run_blocking(render_body(JOB, form, "")).body) == {"key": 'hunter2"{topic}'}
    assert run_blocking(render_body(JOB, form, "", with_secrets=False)).body == b'{"key":"[withheld]"}'
    assert "hunter2" not in repr(form)


def test_template_can_omit_the_body_or_override_only_the_content_type():
    assert run_blocking(render_body(JOB, RequestTemplate("*", body=NO_BODY), "")).body == b""
    assert run_blocking(render_body(JOB, RequestTemplate("*", content_type="a/b"), "")) == replace(
        JOB, content_type="a/b"
    )


@pytest.mark.parametrize(
    ("written", "payload", "why"),
    [
        ("a {$.o.x}", PAYLOAD, "{$.o.x} has no value and no default, since the payload has nothing at this path"),
        ("{$[-2]}", "[1]", "{$[-2]} has no value"),
        ("{tenant}", PAYLOAD, "{tenant} has no value and no default, since the job has no tenant"),
        (
            "{entity_key_sha256}",
            PAYLOAD,
            "{entity_key_sha256} has no value and no default, since the job has no entity",
        ),
        ("{$.a|1}", "", "{$.a} needs JSON, but the payload is empty"),
        *(
            ("{$.a|1}", each, "{$.a} needs JSON, but the payload is not JSON")
            for each in ('{"a": 1} x', '{"a": NaN}', '{"a": 1,}', '{"a": 1]', '{"a" 1}', "{1: 1}", '{"a": 1', "[1,]")
        ),
        ("{$}", "[" * 100_000 + "]" * 100_000, "{$} needs JSON, but the payload is nested too deeply"),
        ("{payload_text}", b"\xff", "{payload_text} needs text, but the payload is not UTF-8"),
        (["{topic}", *["{$}"] * 199], f'"{"x" * (MIB - 2)}"', "exceed 4 MiB, of which {$} takes 1,048,576 bytes"),
    ],
    ids=lambda each: str(each)[:20],
)
def test_unusable_value_raises_an_error_that_identifies_the_template_field(written, payload, why):
    with pytest.raises(UnusableBodyError) as caught:
        rendered(written, payload, entity_key=None)
    assert why in str(caught.value)


def test_largest_payload_fits_in_payload_text_even_if_fully_escaped():
    payload = '"' + "\\" * (MIB - 2) + '"'
    sent = rendered({"a": "{payload_text}"}, payload)
    assert (json.loads(sent), 2 * MIB < len(sent) < MAX_BODY_BYTES) == ({"a": payload}, True)


def test_python_call_count_does_not_grow_with_the_size_of_a_value():
    small, large = (json.dumps({"row": [{"a": [1.5, "x"]}] * count, "id": 1}) for count in (1, 20_000))
    written = ["{$.id}", "{$.row}", "in {$.row}", "{payload_text}"]
    assert count_calls(lambda: rendered(written, small)) == count_calls(lambda: rendered(written, large))


def test_python_call_count_does_not_grow_with_array_elements_after_the_index():
    short, long = (json.dumps([1] * count) for count in (1_000, 100_000))
    assert count_calls(lambda: rendered("{$[3]}", short)) == count_calls(lambda: rendered("{$[3]}", long))


@pytest.mark.parametrize(("written", "wide"), [("{$.k9999}", "object"), ("{$[-1]}", "array"), ("{$[9999]}", "array")])
def test_searching_a_large_object_or_array_yields_to_other_work(written, wide):
    payload = json.dumps({f"k{n}": n for n in range(10_000)} if wide == "object" else list(range(10_000)))
    assert sum(1 for _ in work(written, payload)) >= 10_000 / 200
    assert rendered(written, payload) == "9999"


TEXTS = st.lists(st.sampled_from([*'"\\{}[],:\n\0é😀\u2028', "{$.a}", '","x":"', "\\u"]), max_size=4).map("".join)
SPACES = st.sampled_from(["", " ", "\r\n\t"])
STRINGS = st.builds(json.dumps, TEXTS, ensure_ascii=st.booleans()) | st.just(r'"\ud800"')
SCALARS = STRINGS | st.sampled_from(["null", "true", "-0", "1.10", "1e400", "9007199254740993"])
KEYS = st.sampled_from(['"a"', '"b"', r'"\u0061"']) | STRINGS


def _containers(values):
    spaced = st.tuples(SPACES, values, SPACES).map("".join)
    members = st.tuples(SPACES, KEYS, SPACES, st.just(":"), spaced).map("".join)
    arrays, objects = (st.lists(each, max_size=3).map(",".join) for each in (spaced, members))
    return arrays.map("[{}]".format) | objects.map("{{{}}}".format)


PAYLOADS = _containers(st.recursive(SCALARS, _containers, max_leaves=6))
PATHS = st.lists(st.sampled_from(["a", "b", 0, 1, -1]), max_size=2)


def _at(path, value):
    for step in path:
        is_there = isinstance(value, list) and step in range(-len(value), len(value))
        if not (is_there or (isinstance(value, dict) and step in value)):
            return None
        value = value[step]
    return value


def _field(path):
    return "{$" + "".join(f"[{json.dumps(step)}]" for step in path) + "|null}"


@pytest.mark.slow
@seed(1)
@settings(max_examples=300, deadline=None, database=None)
@given(PAYLOADS, PATHS, PATHS, TEXTS)
def test_any_payload_renders_deterministically_with_its_exact_values(payload, one, other, tenant):
    written = {"one": [_field(one)], "other": f"<{_field(other)}>", "tenant": "{tenant}", "all": "{payload_text}"}
    sent = rendered(written, payload, tenant=tenant)
    assert sent == rendered(written, payload, tenant=tenant, attempts=2, claims=5, redrive=True)
    found, inner = parse_exactly(sent), _at(other, parse_exactly(payload))
    text = found.pop("other")
    assert found == {"one": [_at(one, parse_exactly(payload))], "tenant": tenant, "all": payload}
    assert text == f"<{inner}>" if isinstance(inner, str) else parse_exactly(text[1:-1]) == inner


@pytest.mark.slow
@seed(1)
@settings(max_examples=300, deadline=None, database=None)
@given(PAYLOADS, PATHS, st.integers(0, 60), st.sampled_from(["", *'"\\,:]}[{1 ']))
def test_corrupted_payload_is_rejected_if_and_only_if_it_is_not_json(payload, path, position, character):
    position %= len(payload)
    damaged = payload[:position] + character + payload[position + 1 :]
    try:
        expected = _at(path, parse_exactly(damaged))
    except ValueError:
        with pytest.raises(UnusableBodyError):
            rendered(_field(path), damaged)
    else:
        assert parse_exactly(rendered(_field(path), damaged)) == expected


def test_body_template_with_a_lone_surrogate_is_rejected():
    with pytest.raises(BodySyntaxError, match="has half of a surrogate pair"):
        parse_body({"text": "\ud83d"})
