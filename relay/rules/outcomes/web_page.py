"""Detects a 2xx response body that is unlikely to come from a webhook handler: an HTML page or a PHP fatal error.

Content-Type is of no use here, because Express, Flask and Django send text/html even for a plain "OK".
"""

import re

# Without a php.ini, PHP reports errors with status 200, as HTML or (if `html_errors` is off) as plain text. PHP
# warnings are not matched, because the script continues after them.
_WEB_PAGE = re.compile(
    rb"""(?:\xef\xbb\xbf)?\s*+
    (?: (?=<).*?<(?: (?:!doctype\ html|html|head|form)[\s>] | b>(?:fatal|parse)\ error</b>: )
      | (?:fatal|parse)\ error:\  )""",
    re.IGNORECASE | re.DOTALL | re.VERBOSE,
)

#: Returns a match if a body starts like a web page. It runs for every successful response, so it is a bound method
#: rather than a wrapper function.
match_web_page = _WEB_PAGE.match
