"""`success_when` decodes responses, and never treats an undecodable error response as a success."""

import codecs
import gzip
import zlib

import pytest

from relay.model.delivery import BodyCheckError, Response
from relay.model.destination import Destination
from relay.rules.matching.filter_syntax import parse_response_check
from relay.rules.outcomes.success_when import check_body
from relay.rules.requests.method_and_path import DEFAULT_TEMPLATE

PROLOG = '<?xml version="1.0" encoding="%s"?>'


def check_error(check, body, charset=""):
    response = Response(200, {"content-type": f"text/plain; charset={charset}"}, body[:4096], full_body=body)
    return check_body(response, Destination("shop", "", success_when=parse_response_check(check)), DEFAULT_TEMPLATE)


@pytest.mark.parametrize(
    ("start", "word", "codec", "charset"),
    [
        (PROLOG % "windows-1251", "принято", "cp1251", '"windows-1251"'),
        (PROLOG % "utf-16", "reçu", "utf-8", ""),
        ("", "受付", "cp932", "Windows-31J"),
        ("", "受付", "iso2022_jp", "ISO-2022-JP"),
        ("\ufeff", "受付", "utf-8", ""),
        ("\ufffd", "reçu", "utf-8", "UTF-8"),
        ("", "reçu", "utf-16", ""),
        ("\ufeff", "受付", "utf-16-be", "UTF-16"),
        ("", "reçu", "utf-8", "ISO-8859-1"),
        ("", "“с успехом”", "utf-8", "ISO-8859-1"),
        ("", "成功", "utf-8", "us-ascii"),
        ("\x1b[32m\x1b(B\x1b[m", "deployed", "utf-8", "utf-8"),
    ],
)
def test_contains_finds_text_in_utf_8_or_the_declared_charset(start, word, codec, charset):
    body = f"{start}<status>accepted: {word}</status>".encode(codec)
    assert check_error({"all": [{"contains": word}, {"not": {"contains": "échec"}}]}, body, charset) is None
    assert check_error({"not": {"contains": word}}, body, charset) is BodyCheckError.MISMATCH


@pytest.mark.parametrize("body", [b"accepted \xff", b"accepted\0"])
def test_only_a_positive_contains_passes_on_a_damaged_body(body):
    assert check_error({"contains": "accepted"}, body) is None
    assert check_error({"not": {"contains": "error"}}, body) is BodyCheckError.NOT_TEXT


@pytest.mark.parametrize(
    ("word", "body", "charset"),
    [
        ("ошибка", "ошибка".encode() + b"\xd0", "ISO-8859-1"),
        ("ошибка", (PROLOG % "windows-1251" + "ошибка").encode("cp1251"), ""),
        ("ошибка", "ошибка!".encode("utf-16-le"), ""),
        ("ошибка", "ошибка".encode("utf-32-le"), "UTF-32LE"),
        ("失敗", "失敗".encode("cp932"), "x-unknown"),
        ("失敗", (PROLOG % "ISO-2022-JP" + "失敗").encode("iso2022_jp"), ""),
    ],
)
def test_wrong_charset_does_not_hide_a_non_ascii_error(word, body, charset):
    assert check_error({"not": {"contains": word}}, body, charset) is BodyCheckError.NOT_TEXT


@pytest.mark.parametrize(
    ("word", "codec"), [("失效", "gbk"), ("ошибка", "utf-16le"), ("失敗", "utf-16le"), ("refusé", "latin1")]
)
def test_text_in_the_declared_charset_is_found_even_if_it_resembles_utf_8(word, codec):
    assert check_error({"contains": word}, word.encode(codec), codec) is None
    assert check_error({"not": {"contains": word}}, word.encode(codec), codec) is BodyCheckError.MISMATCH


def test_json_error_in_the_declared_charset_does_not_pass_if_it_resembles_utf_8():
    body = '{"status": "失效"}'.encode("gbk")
    assert check_error({"not": {"path": "$.status", "eq": "失效"}}, body, "gbk") is not None


@pytest.mark.parametrize(("codec", "charset"), [("utf-8-sig", "latin1"), ("utf-8", "us-ascii"), ("utf-8", "utf-16")])
def test_utf_8_json_is_parsed_despite_a_wrong_charset(codec, charset):
    assert check_error({"path": "$.état", "eq": "reçu"}, '{"état": "reçu"}'.encode(codec), charset) is None


@pytest.mark.parametrize("charset", ["punycode", "idna", "utf-7", "unicode_escape", "zlib", "cp037", "a\0b", "\ud800"])
def test_codec_that_is_not_a_web_charset_is_ignored(charset):
    assert check_error({"contains": r"+2AA- \ud800"}, rb"+2AA- \ud800", charset) is None


def test_trailing_nul_byte_after_json_is_ignored():
    assert check_error({"path": "$.ok", "eq": True}, b'{"ok": true}\0') is None


@pytest.mark.parametrize("charset", ["", "utf-16le"])
def test_final_zero_byte_of_utf_16_is_not_stripped_as_a_nul_terminator(charset):
    assert check_error({"not": {"contains": "ошибка"}}, "ошибка!".encode("utf-16-le"), charset) is not None


JSON = '{"ok": true, "état": "reçu", "note": "?"}'


@pytest.mark.parametrize(
    ("body", "charset"),
    [
        (JSON.encode().replace(b"?", b"\xff\x81"), ""),
        (JSON.encode().replace(b"?", b"\xe2\x82"), "ISO-8859-1"),
        (codecs.BOM_UTF8 + JSON.encode().replace(b"?", b"\xff"), ""),
        (JSON.encode("latin-1").replace(b"?", b"\x81"), "ISO-8859-1"),
        (JSON.replace("?", "\ud83d").encode("utf-16", "surrogatepass"), "utf-16"),
    ],
)
def test_json_with_a_few_invalid_bytes_can_be_checked_with_ascii_conditions(body, charset):
    parts = [{"path": "$.ok", "eq": True}, {"path": "$.error", "exists": False}]
    assert check_error({"all": parts}, body, charset) is None
    assert check_error({"path": "$.ok", "eq": False}, body, charset) is BodyCheckError.MISMATCH


@pytest.mark.parametrize(
    ("check", "expected"),
    [
        ({"not": {"contains": "ошибка"}}, BodyCheckError.NOT_TEXT),
        ({"not": {"path": "$.status", "eq": "ошибка"}}, BodyCheckError.NOT_TEXT),
        ({"not": {"path": "$.status", "prefix": "ош"}}, BodyCheckError.NOT_TEXT),
        ({"path": "$.status", "lt": "о"}, BodyCheckError.NOT_TEXT),
        ({"path": "$['код']", "exists": False}, BodyCheckError.NOT_TEXT),
        ({"all": [{"contains": "status"}, {"not": {"contains": "ошибка"}}]}, BodyCheckError.NOT_TEXT),
        ({"all": [{"contains": "done"}, {"not": {"contains": "ошибка"}}]}, BodyCheckError.NOT_TEXT),
        ({"any": [{"contains": "status"}, {"contains": "ошибка"}]}, None),
    ],
)
def test_check_that_depends_on_non_ascii_text_fails_if_the_charset_is_unknown(check, expected):
    assert check_error(check, '{"status": "ошибка", "код": 1}'.encode("cp1251")) is expected


@pytest.mark.parametrize(
    ("body", "charset"),
    [
        (gzip.compress(b"error", mtime=0), ""),
        (zlib.compress(b"error"), ""),
        (zlib.compress(b"error", wbits=-15), ""),
        ("error 42".encode("cp037"), ""),
        (b"error\0", ""),
        (b"error\0\0\0", ""),
        (codecs.BOM_UTF16_LE + b"error", ""),
        ("error é!".encode("latin-1"), "utf-16"),
        ("error".encode("utf-16-be"), "utf-16"),
        ("error".encode("utf-16-be"), "utf-16le"),
    ],
)
def test_unreadable_or_mislabeled_error_does_not_pass_a_negated_check(body, charset):
    assert check_error({"not": {"contains": "error"}}, body, charset) is not None
