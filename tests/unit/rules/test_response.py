"""How a response body is converted to UTF-8, truncated and redacted before it is stored."""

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
        ("エラー", "iso2022_jp", "ISO-2022-JP"),
        ("错误", "gbk", "gb2312"),
        ("Größe", "utf-16", "utf-16"),
        ("size", "utf-16-be", "UTF-16BE"),
        ("Größe", "latin-1", "latin-1"),
        ("エラー", "cp932", "cp932"),
        ("エラー", "euc_jp", "eucJP"),
        ("오류", "cp949", "MS949"),
        ("错误", "gbk", "cp936"),
        ("Größe", "utf-8", "ISO-8859-1"),
        ("size", "utf-8", "utf-16"),
        ("\ufeffGröße", "utf-8", "utf8"),
    ],
)
def test_response_body_is_stored_as_utf_8(text: str, codec: str, charset: str) -> None:
    assert kept(text.encode(codec), charset).decode() == text


@pytest.mark.parametrize("charset", ["utf-8", "unknown", "zlib", "unicode_escape", "idna", "", "iso-2022-kr"])
def test_body_with_utf_8_or_an_unknown_charset_is_stored_unchanged(charset: str) -> None:
    assert kept(b"\x81\x20\xff\\ud800", charset) == b"\x81\x20\xff\\ud800"


def test_invalid_bytes_in_another_charset_are_replaced() -> None:
    assert kept(b"a\x81 b", "shift_jis").decode() == "a\ufffd b"


def test_truncated_multibyte_character_at_the_end_is_dropped() -> None:
    assert kept("エラー".encode("shift_jis")[:-1], "shift_jis").decode() == "エラ"


def test_body_that_grows_in_utf_8_is_truncated_to_4096_bytes() -> None:
    assert kept(b"\xfc" * 4096, "latin1").decode() == "ü" * 2048


@pytest.mark.parametrize("charset", ["latin1", "shift_jis", "utf-16le", "utf-16be"])
@pytest.mark.parametrize("codec", ["ascii", "utf-16-le"])
def test_credential_is_redacted_regardless_of_the_declared_charset(charset: str, codec: str) -> None:
    assert b"[withheld]" in kept(b"\x83\x83" + f"{SECRET}.".encode(codec), charset, SECRET)


def test_non_ascii_credential_is_redacted_in_the_charset_of_the_response() -> None:
    assert kept("not pässwörd".encode("latin-1"), "latin1", "pässwörd") == b"not [withheld]"


@pytest.mark.parametrize(
    ("body", "charset"),
    [
        ("not pässwörd".encode("cp850"), "ibm850"),
        ("not pässwörd".encode("utf-32-le"), "utf-32le"),
        ("not pässwörd.".encode("gb18030"), "gbk"),
        (f"not {SECRET} or pässwörd".encode("utf-16"), "utf-16"),
    ],
)
def test_body_that_could_hide_a_non_ascii_credential_is_withheld(body: bytes, charset: str) -> None:
    assert kept(body, charset, SECRET, "pässwörd") == b"[withheld]"


def test_ascii_body_with_an_unknown_charset_is_stored_despite_a_non_ascii_credential() -> None:
    assert kept(b"try again", "utf8mb4", "pässwörd") == b"try again"


def test_credential_that_is_truncated_inside_a_character_is_redacted() -> None:
    assert kept("not パスワード".encode("shift_jis")[:-1], "shift_jis", "パスワード") == b"not [withheld]"


@given(st.binary(), st.sampled_from(["utf-16", "gb18030", "big5", "euc-kr", "latin1"]) | st.text())
def test_any_body_and_charset_produce_at_most_4096_bytes_without_an_error(body: bytes, charset: str) -> None:
    assert len(kept(body, charset, SECRET)) <= 4096
