"""Detects a 2xx response body that is unlikely to come from a webhook handler: an HTML page or a PHP fatal error.

Content-Type is of no use here, because Express, Flask and Django send text/html even for a plain "OK".
"""

import re

from relay.model.delivery import PageError, Response
from relay.model.destination import Destination, RequestTemplate
from relay.rules.outcomes.success_when import find_check

_WEB_PAGE = re.compile(
    rb"(?:\xef\xbb\xbf)?\s*+(?=<).*?<(?:!doctype html|html|head|form)[\s>]", re.IGNORECASE | re.DOTALL
)
_COMMENT = re.compile(rb"<!--.*?(?:-->|\Z)", re.DOTALL)
_PASSWORD_FIELD = re.compile(rb"""<input(?=\s)[^<>]*?\stype\s*+=\s*+["']?password\b""", re.IGNORECASE)
# Without a php.ini, PHP reports errors with status 200, as HTML or (if `html_errors` is off) as plain text. Warnings
# alone do not match, because the script continues after them. Neither does an error quoted in JSON, which escapes line
# breaks.
_FATAL_ERROR = re.compile(
    rb"""(?: .*?<br\ />\r?\n<b>(?:Fatal|Parse)\ error</b>:
           | (?:\xef\xbb\xbf)?\s*+ (?:(?:Warning|Notice|Deprecated):\ .*?\n)? (?:Fatal|Parse)\ error:\  )""",
    re.DOTALL | re.VERBOSE,
)
_KEPT_BODY_BYTES = 4096  # the size limit of `Response.body`

#: Returns a match if a body starts like a web page. It runs for every successful response, so it is a bound method
#: rather than a wrapper function.
match_web_page = _WEB_PAGE.match


def is_fatal_error(body: bytes) -> bool:
    """Whether a body contains the message with which PHP aborts a script."""
    return _FATAL_ERROR.match(body) is not None


def is_login_page(response: Response) -> bool:
    """Whether the response is a web page with a password field."""
    body = response.page or response.body
    return bool(match_web_page(response.body) and _PASSWORD_FIELD.search(_COMMENT.sub(b"", body)))


def may_be_cut_off_page(response: Response) -> bool:
    """Whether the body is cut off and could be the start of a page, so that its password field may be missing."""
    return response.is_cut_off and response.body.lstrip(b"\xef\xbb\xbf").lstrip()[:1] in {b"", b"<"}


def find_page_error(response: Response, destination: Destination, template: RequestTemplate) -> PageError | None:
    """Returns what suggests that a 2xx response is not a delivery, unless the destination's settings define success.

    Some working receivers always return a page with a login form, so the caller must treat `LOGIN_PAGE` as a failure
    only if the receiver has returned another successful response before.
    """
    body = response.page or response.body
    # Both kinds of page contain one of these strings, and most responses contain neither.
    if b"<" not in body and b" error: " not in body:
        return None
    if destination.statuses.success or find_check(response.status, destination, template):
        return None
    # PHP ends the message with "in FILE on line N", but a long message or stack trace may not have been read that far.
    if is_fatal_error(body) and (b" on line " in body or response.is_cut_off or len(body) >= _KEPT_BODY_BYTES):
        return PageError.FATAL_ERROR
    return PageError.LOGIN_PAGE if is_login_page(response) else None
