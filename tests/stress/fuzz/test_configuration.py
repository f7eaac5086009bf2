"""Fuzz the config file and environment: they either load, or give located errors that reveal no secret."""

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any
from warnings import catch_warnings

import httpx
from hypothesis import given
from hypothesis import strategies as st

from relay.config import Settings, load, warnings
from relay.config.environment import setting_variables
from relay.errors import ConfigError
from relay.http.connections import dial
from relay.model.delivery import Job
from relay.rules.access import egress
from relay.rules.requests.headers import build_headers
from tests.stress.fuzz.common import NASTY_STRINGS, SECRET, Fuzz, count_outcome, texts
from tests.support.repository import ROOT

_EXAMPLE = (ROOT / "examples/relay.yaml").read_text().replace("{ file: /run", "{ env: H } # {")
_SIGNING = "whsec_" + "QUJD" * 8
_ENVIRONMENT = {
    "RELAY_DATABASE_DSN": f"postgresql://u:{SECRET}@h/d",
    "H": f"Bearer {SECRET}",
    "S": _SIGNING,
    "P": f"http://u:{SECRET}@ss/3@proxy:3128",
    "BILLING_WEBHOOK_SECRET": _SIGNING,
}
_JOB = Job(1, "a", "t", "ключ", "k", "text/plain", b"", {"X-Row": "x"}, attempts=1, claims=1)
_PLACE = re.compile(r"(/\S+/relay\.yaml(:\d+)?|RELAY_\w*|configuration)(: .+)")

_numbers = st.one_of(st.sampled_from([0, -1, 1, 0.5, 1e400, -1e400, 10**30, float("nan")]), st.integers(), st.floats())
_reference = st.one_of(
    st.sampled_from([{"env": "S"}, {"env": "H"}, {"env": "NOPE"}, {"file": "/etc/hostname"}, {"file": "/dev/zero"}]),
    st.fixed_dictionaries({"env": texts}), st.fixed_dictionaries({"file": st.sampled_from(NASTY_STRINGS)}),
)  # fmt: skip
_scalar = st.one_of(st.none(), st.booleans(), _numbers, texts, _reference)
_any = st.recursive(
    _scalar, lambda inner: st.lists(inner, max_size=3) | st.dictionaries(texts, inner, max_size=3), max_leaves=5
)
_URLS = st.one_of(
    st.sampled_from(["https://a.example/hook", "http://127.0.0.1:9/", f"https://u:{SECRET}@a.example/"]),
    texts.map("https://{}".format), texts.map("https://a{}.example/".format), texts.map("http://a.example/{}".format), texts.map("https://a.example:{}/".format),
)  # fmt: skip
_RIGHT: dict[str, st.SearchStrategy[Any]] = {
    "topics": st.lists(st.sampled_from(["*", "order.*", "order.paid"]) | texts, max_size=3),
    "secrets": st.lists(_reference, max_size=2),
    "headers": st.dictionaries(st.sampled_from(["X-A", "x-a", "Authorization", "Host"]) | texts, _scalar, max_size=3),
    "proxy": st.sampled_from([None, {"env": "S"}, {"env": "P"}, "http://proxy:3128", f"http://u:{SECRET}@proxy"])
    | texts,
    "egress": st.sampled_from(["any", "public", ["10.0.0.0/8"]]) | st.lists(texts, max_size=2),
    "permanent_statuses": st.lists(_numbers, max_size=3),
    "on_dead": st.sampled_from(["block", "skip"]),
    "signed": st.booleans(),
    "retry": st.dictionaries(st.sampled_from(["max_attempts", "base_s", "factor", "cap_s", "jitter"]), _numbers),
    "tls": st.dictionaries(st.sampled_from(["ca_file", "client_key_file", "minimum_version"]), texts),
}


def _group(name: str) -> st.SearchStrategy[dict[str, Any]]:
    annotation = Settings.model_fields[name].annotation
    keys = st.sampled_from(sorted(getattr(annotation, "model_fields", {"x": None})))
    return st.dictionaries(keys | texts, _scalar, max_size=3)


_destination = st.fixed_dictionaries({"url": _URLS}, optional={**_RIGHT, "deadline_s": _numbers, "nonsense": _any})
_unsigned = {"url": st.just("https://a.example/"), "signed": st.sampled_from([False])}
_simple = st.one_of(
    st.fixed_dictionaries({**_unsigned, "url": _URLS}, optional={"nonsense": _any}),
    *(st.fixed_dictionaries({**_unsigned, key: strategy}) for key, strategy in _RIGHT.items()),
)
_tree = st.fixed_dictionaries(
    {"destinations": st.dictionaries(st.sampled_from(["a", "b-1"]), _destination, max_size=2)},
    optional={
        **{name: _group(name) | _any for name in sorted(Settings.model_fields.keys() - {"destinations"})},
        "defaults": st.fixed_dictionaries({}, optional=_RIGHT) | _any,
    },
)


@st.composite
def _mangled(draw: st.DrawFn) -> bytes:
    """Generates the example configuration with random parts replaced."""
    text = _EXAMPLE[draw(st.sampled_from([0, 0, 200])) :]
    for _ in range(draw(st.integers(1, 4))):
        place = draw(st.integers(0, len(text)))
        text = text[:place] + draw(texts) + text[place + draw(st.sampled_from([0, 1, 5, 40])) :]
    return text.encode("utf-8", "surrogatepass")


# YAML syntax fragments (anchors, tags, directives), plus oversized numbers, strings and nesting.
_MARKS = [
    "&a ", "&a &b ", "*a", "*b", "!!bool ", "!!int ", "!!float ", "!!null ", "!!str ", "!!set ", "!!omap ", "!!map ",
    "!!seq ", "!!binary ", "!!timestamp ", "!!merge ", "!x ", "!a!b ", "!<tag:x> ", "! ", "<<: *a\n", "<<: [*a, *b]\n",
    "? ", "- ", "---\n", "...\n", "%YAML 1.3\n", "%YAML 1.2\n", "%TAG ! tag:x\n", "| \n", ">9\n", "|+\n", "\t", "{",
    "[", "}", "]", ": ", "#", "\ufeff", "\x85", "\u2028", '"\\U00110000"', '"\\q"', '"\\x', "'", "9" * 5_000,
    "0x" + "f" * 5_000, "0." + "3" * 5_000, "2024-01-01", "12:30:45", "0o777", "1_000", ".inf", "[" * 2_000,
    "{a: " * 2_000, "- " * 2_000, "x" * 70_000,
]  # fmt: skip
_ALIASES = [
    "".join(f"a{n}: &a{n} {{<<: *a{n - 1}}}\n" if n else "a0: &a0 {x: 1}\n" for n in range(900)),
    "".join(f"a{n}: &a{n} [*a{n - 1}, *a{n - 1}]\n" if n else "a0: &a0 [x]\n" for n in range(40)),
    "a: &a {b: *a}\n", "a: &a {<<: *a}\n", "a: &a [*a, *a]\n", "a: &a 1\nb: &a 2\nc: *a\n",
]  # fmt: skip


@st.composite
def _marked(draw: st.DrawFn) -> bytes:
    """Generates a mix of YAML syntax fragments and a secret, in one of the encodings that editors use."""
    few = st.lists(st.sampled_from([*_MARKS, SECRET, "database: ", "dsn: ", "\n", "\n  ", "a: "]) | texts, max_size=9)
    text = draw(st.sampled_from(["", "a: &a 1\n", "database:\n  password: ", *_ALIASES])) + "".join(draw(few))
    encoding = draw(
        st.sampled_from(["utf-8", "utf-8", "utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-32", "latin-1"])
    )
    return text.encode(encoding, "surrogatepass" if encoding != "latin-1" else "replace")


_few = st.fixed_dictionaries({"destinations": st.dictionaries(st.just("a"), _simple, min_size=1) | _any})
_file = st.one_of(
    _few.map(lambda tree: json.dumps(tree).encode("utf-8", "surrogatepass")),
    _tree.map(lambda tree: json.dumps(tree).encode("utf-8", "surrogatepass")),
    _mangled(),
    _marked(),
    st.binary(max_size=60),
)
_variables = st.dictionaries(
    st.sampled_from(sorted(setting_variables(Settings))) | st.from_regex(r"RELAY_[A-Z_]{1,12}", fullmatch=True),
    st.one_of(texts, _any.map(json.dumps)).filter(lambda text: "\0" not in text),
    max_size=3,
)


def test_any_configuration_loads_or_is_rejected_with_an_error_location(fuzz: Fuzz, tmp_path: Path) -> None:
    file = tmp_path / "relay.yaml"

    @given(_file, st.just({}) | _variables)
    def check(content: bytes, environment: Mapping[str, str]) -> None:
        file.write_bytes(content)
        with catch_warnings(record=True, action="always") as printed:
            try:
                _use(load(file, {**_ENVIRONMENT, **environment}))
            except ConfigError as error:
                count_outcome("refused")
                _explained(str(error))
            else:
                count_outcome("loaded")
        assert not printed, "a library printed a warning, which may quote a line"

    fuzz(check, share=0.05)


def _use(settings: Settings) -> None:
    """Use the settings as a replica does at startup, and assert that no secret is shown."""
    outputs = [repr(settings), str(settings), *warnings(settings)]
    for destination in settings.resolved_destinations():
        outputs.append(repr(destination))
        assert egress.host_error(dial.host(httpx.URL(destination.url))) is None
        build_headers(_JOB, destination, 1)
    with suppress(ConfigError):
        settings.resolved_tokens()
    outputs += settings.broken_destinations().values()
    assert not any(SECRET in text for text in outputs)


def _explained(text: str) -> None:
    """Asserts that each error line gives a location and a reason, and shows no secret."""
    assert SECRET not in text
    text.encode()
    for line in text.split("\n"):
        assert _PLACE.fullmatch(line), line
