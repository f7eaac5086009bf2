"""Splits SQL into tokens, just well enough to tell code from strings, quoted names and comments."""

import re
from collections.abc import Iterator

_TOKEN = re.compile(
    r"""--[^\n\r]* | /\* | \s+
      | [Ee]'(?:[^'\\]|\\.|'')*+' | '(?:[^']|'')*+' | "[^"]*+"
      | (?P<tag>\$(?:[^\W\d]\w*)?\$) .*? (?P=tag)
      | \w[\w$]* | .""",
    re.VERBOSE | re.DOTALL,
)
_COMMENT_DELIMITER = re.compile(r"/\*|\*/")


def find_tokens(sql: str) -> Iterator[re.Match[str]]:
    """Yields each token other than white space and comments. Raises ValueError if a comment is not closed."""
    position = 0
    while token := _TOKEN.match(sql, position):
        position = _skip_comment(sql, token.start()) if token[0] == "/*" else token.end()
        if not (token[0].isspace() or token[0].startswith(("--", "/*"))):
            yield token


def strip_statement(sql: str) -> str:
    """Returns a statement without the semicolon and comments around it. Raises ValueError unless there is just one."""
    tokens = list(find_tokens(sql))
    while tokens and tokens[-1][0] == ";":
        tokens.pop()
    if not tokens or any(token[0] == ";" for token in tokens):
        raise ValueError("expected exactly one SELECT statement")
    return sql[tokens[0].start() : tokens[-1].end()]


def _skip_comment(sql: str, start: int) -> int:
    depth = 0
    for delimiter in _COMMENT_DELIMITER.finditer(sql, start):
        depth += 1 if delimiter[0] == "/*" else -1
        if depth == 0:
            return delimiter.end()
    raise ValueError("has a comment without its closing */")
