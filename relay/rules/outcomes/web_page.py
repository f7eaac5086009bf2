"""Recognises the body of a 2xx that hardly comes from a webhook's handler: a web page, or a fatal error of PHP.

Content-Type tells nothing, since Express, Flask and Django give text/html even to a bare "OK".
"""

import re

# PHP without a php.ini prints its errors with the status 200: as HTML, or as text if `html_errors` is off. A warning
# does not count, since the script goes on.
_WEB_PAGE = re.compile(
    rb"""(?:\xef\xbb\xbf)?\s*+
    (?: (?=<).*?<(?: (?:!doctype\ html|html|head|form)[\s>] | b>(?:fatal|parse)\ error</b>: )
      | (?:fatal|parse)\ error:\  )""",
    re.IGNORECASE | re.DOTALL | re.VERBOSE,
)

#: Returns a match if the start of a body is a web page. Every success is tested, so no function wraps it.
match_web_page = _WEB_PAGE.match
