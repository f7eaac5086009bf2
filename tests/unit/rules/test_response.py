"""What is kept of the body of a response."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from relay.model.delivery import Response
from relay.rules.outcomes.response_body import sanitize_body

SECRET = "hunter2-hunter2"


def kept(body: bytes, charset: str, *withheld: str) -> bytes:
    return sanitize_body(Response(500, {"content-type": f"text/html; charset={charset}"}, body), withheld)


@pytest.mark.parametrize(
    ("text", "codec", "charset"),
    [
        ("Ungültige Größe", "latin-1", "ISO-8859-1"),
        ("Ada’s 5 €", "cp1252", '"iso-8859-1"; level=1'),
        ("Ошибка", "cp1251", "windows-1251"),
        ("エラー", "shift_jis", "Shift_JIS"),
        ("错误", "gbk", "gb2312"),
        ("Größe", "utf-16", "utf-16"),
        ("size", "utf-16-be", "UTF-16BE"),
        ("Größe", "utf-8", "ISO-8859-1"),
        ("size", "utf-8", "utf-16"),
    ],
)
def test_a_body_is_kept_in_utf_8(text: str, codec: str, charset: str) -> None:
    assert kept(text.encode(codec), charset).decode() == text


@pytest.mark.parametrize("charset", ["utf-8", "unknown", "zlib", "unicode_escape", "idna", "", "shift_jis"])
def test_a_body_that_its_charset_does_not_explain_keeps_its_bytes(charset: str) -> None:
    assert kept(b"\x81\x20\xff\\ud800", charset) == b"\x81\x20\xff\\ud800"


def test_a_character_that_the_limit_has_cut_is_left_out() -> None:
    assert kept("エラー".encode("shift_jis")[:-1], "shift_jis").decode() == "エラ"


def test_a_body_that_grows_stays_within_the_limit() -> None:
    assert kept(b"\xfc" * 4096, "latin1").decode() == "ü" * 2048


@pytest.mark.parametrize("charset", ["latin1", "shift_jis", "utf-16le", "utf-16be"])
@pytest.mark.parametrize("codec", ["ascii", "utf-16-le"])
def test_no_charset_hides_a_credential_from_being_withheld(charset: str, codec: str) -> None:
    assert b"[withheld]" in kept(b"\x83\x83" + f"{SECRET}.".encode(codec), charset, SECRET)


def test_a_credential_is_withheld_in_the_charset_of_the_response() -> None:
    assert kept("not pässwörd".encode("latin-1"), "latin1", "pässwörd") == b"not [withheld]"


@given(st.binary(), st.sampled_from(["utf-16", "gb18030", "big5", "euc-kr", "latin1"]) | st.text())
def test_no_body_and_no_charset_fails(body: bytes, charset: str) -> None:
    assert len(kept(body, charset, SECRET)) <= 4096
